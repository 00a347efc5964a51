//! The verbs of the API, one in each file. They work in the same way for all resources.

mod charge;
mod chunk;
mod create;
mod delete;
mod delete_collection;
mod existing;
mod get;
mod list;
mod list_body;
mod pace;
mod past;
mod patch;
mod protobuf_list;
mod quota;
mod selection;
mod store_list;
mod unreadable;
mod update;
mod watch;
mod write;
mod written;

pub(crate) use create::{create, create_object};
pub(crate) use delete::{delete, delete_object};
pub(crate) use delete_collection::delete_collection;
pub(crate) use get::get;
pub(crate) use list::list;
pub(crate) use past::{list_history, wants_history};
pub(crate) use patch::patch;
pub(crate) use selection::filter;
pub(crate) use unreadable::check_admission_rules;
pub(crate) use update::update;
pub(crate) use watch::watch;
pub(crate) use write::{change_existing, change_existing_as, change_object};
