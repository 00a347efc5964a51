//! `/images`: the images that are loaded without a registry.
//!
//! | request | effect |
//! |---|---|
//! | `POST /images/import` | imports an archive, and saves it, so that its images return if the runtime's store is lost |
//! | `GET /images/archives` | lists the saved archives |
//! | `GET`, `DELETE /images/archives/DIGEST.tar` | returns or deletes one |
//! | `GET /images/names` | lists the runtime's images |
//! | `DELETE /images/names/NAME` | removes a name, and the image with its last one |

use super::Endpoints;
use super::response::{self, Response};
use anyhow::Context as _;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use nodeagent_server_runtime::containerd::{Importer, import_archive, sync_images};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::CONTAINERD;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::fs::{self, File};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 256 << 10;
static UPLOADS: AtomicU64 = AtomicU64::new(0);

/// Imports the uploaded archive, and responds with the names of its images as a JSON list.
pub(super) async fn import(endpoints: &Endpoints, body: Incoming) -> Response {
    let config = &endpoints.context.config;
    let importer = match importer(&endpoints.context) {
        Ok(importer) => importer,
        Err(error) => return response::text(StatusCode::NOT_IMPLEMENTED, error.to_string()),
    };
    // Number each upload, so that concurrent uploads use different temporary files.
    let upload = UPLOADS.fetch_add(1, Ordering::Relaxed);
    let (archive, is_new) = match receive(&config.images_dir(), upload, body).await {
        Ok(received) => received,
        Err(error) => {
            let text = format!("failed to save the image archive: {error}");
            return response::text(StatusCode::INTERNAL_SERVER_ERROR, text);
        }
    };
    let _importing = endpoints.importing.lock().await;
    match import_archive(&importer, &archive).await {
        Ok(names) => match publish(&endpoints.context, &names).await {
            Ok(()) => response::json(&names),
            Err(error) => response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        },
        Err(error) => {
            // Don't keep an invalid archive, because its import would fail again at each start. One that was
            // there before may be the only copy of its images.
            if is_new {
                let _ = fs::remove_file(&archive).await;
            }
            response::text(StatusCode::BAD_REQUEST, error.to_string())
        }
    }
}

fn importer(context: &Context) -> anyhow::Result<Importer> {
    let name = match context.config.external_runtime {
        Some(_) => &context.runtime_name,
        None => CONTAINERD,
    };
    Importer::for_runtime(name, context.config.runtime_socket()).with_context(|| {
        format!("images can be loaded only into containerd and CRI-O, not {name}; use a registry")
    })
}

/// Responds with a JSON map from each name to the ID of its image.
pub(super) async fn list(endpoints: &Endpoints) -> Response {
    match endpoints.context.runtime.list_images().await {
        Ok(images) => {
            let names = images
                .iter()
                .flat_map(|image| image.tags.iter().map(|tag| (tag, &image.id)));
            response::json(&names.into_iter().collect::<BTreeMap<_, _>>())
        }
        Err(error) => response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

/// Removes a name, if an image has exactly that one. Running containers aren't affected.
pub(super) async fn remove(endpoints: &Endpoints, name: &str) -> Response {
    let context = &endpoints.context;
    let removing = async {
        match context.runtime.image(name).await? {
            Some(image) if image.tags == [name] => context.runtime.remove_image(&image.id).await?,
            Some(image) if image.tags.iter().any(|tag| tag == name) => importer(context)?.untag(name).await?,
            _ => {}
        }
        anyhow::Ok(())
    };
    match removing.await {
        Ok(()) => response::text(StatusCode::OK, "removed"),
        Err(error) => response::text(StatusCode::INTERNAL_SERVER_ERROR, format!("{error:#}")),
    }
}

/// Returns the path of an uploaded archive. Files with other names were put there by the user,
/// for this node only.
fn uploaded(endpoints: &Endpoints, file: &str) -> Option<PathBuf> {
    hex::decode(file.strip_suffix(".tar")?)
        .ok()
        .filter(|digest| digest.len() == 32)?;
    Some(endpoints.context.config.images_dir().join(file))
}

pub(super) async fn delete_archive(endpoints: &Endpoints, file: &str) -> Response {
    let Some(path) = uploaded(endpoints, file) else {
        return response::not_found("archive");
    };
    match fs::remove_file(path).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            response::text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        }
        _ => response::text(StatusCode::OK, "deleted"),
    }
}

/// Streams an archive. A read error cuts it short, which the client notices by the digest.
pub(super) async fn download(endpoints: &Endpoints, file: &str) -> Response {
    let Some(path) = uploaded(endpoints, file) else {
        return response::not_found("archive");
    };
    let Ok(mut file) = File::open(path).await else {
        return response::not_found("archive");
    };
    let (chunks, body) = mpsc::channel(2);
    support::panics::spawn("request", async move {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(length @ 1..) = file.read(&mut chunk).await
            && chunks
                .send(Bytes::copy_from_slice(&chunk[..length]))
                .await
                .is_ok()
        {}
    });
    response::stream(body)
}

/// Syncs the imported images to disk, and lets all pods use them.
/// This includes an image that was private because it had been pulled with credentials.
async fn publish(context: &Context, names: &[String]) -> anyhow::Result<()> {
    sync_images(&context.config).await?;
    for name in names {
        if let Some(image) = context.runtime.image(name).await? {
            context.image_records.open(&image).await?;
        }
    }
    Ok(())
}

/// Responds with the file names of the saved archives, `DIGEST.tar`, as a JSON list.
pub(super) async fn archives(endpoints: &Endpoints) -> Response {
    let mut names = Vec::new();
    if let Ok(mut entries) = fs::read_dir(endpoints.context.config.images_dir()).await {
        while let Ok(Some(entry)) = entries.next_entry().await {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".tar") && !name.starts_with('.') {
                names.push(name);
            }
        }
    }
    names.sort();
    response::json(&names)
}

/// Saves an upload under its digest, so that identical archives are stored once.
/// Returns the file, and whether it is new.
async fn receive(dir: &Path, upload: u64, mut body: Incoming) -> io::Result<(PathBuf, bool)> {
    fs::create_dir_all(dir).await?;
    let fresh = dir.join(format!(".upload-{upload}"));
    let received = async {
        let mut file = File::create(&fresh).await?;
        let mut digest = Sha256::new();
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                digest.update(&data);
                file.write_all(&data).await?;
            }
        }
        file.sync_all().await?;
        let archive = dir.join(format!("{}.tar", hex::encode(digest.finalize())));
        let is_new = !fs::try_exists(&archive).await?;
        let from = fresh.clone();
        let to = archive.clone();
        nodeagent_server_host::tasks::blocking(move || disk::rename(&from, &to)).await?;
        Ok((archive, is_new))
    };
    let result = received.await;
    if result.is_err() {
        let _ = fs::remove_file(&fresh).await;
    }
    result
}
