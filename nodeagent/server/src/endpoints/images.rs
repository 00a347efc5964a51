//! `POST /images/import`: imports an image archive into this node's runtime.
//!
//! The archive is saved in the `images` directory, so that its images are restored if the runtime's store is lost.
//! `GET /images/archives` lists the saved archives.

use super::Endpoints;
use super::response::{self, Response};
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use nodeagent_server_runtime::containerd::{Importer, import_archive, sync_images};
use nodeagent_server_runtime::context::Context;
use nodeagent_server_runtime::runtime::CONTAINERD;
use sha2::{Digest as _, Sha256};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::fs::{self, File};
use tokio::io::AsyncWriteExt as _;

static UPLOADS: AtomicU64 = AtomicU64::new(0);

/// Imports the uploaded archive, and responds with the names of its images as a JSON list.
pub(super) async fn import(endpoints: &Endpoints, body: Incoming) -> Response {
    let config = &endpoints.context.config;
    let name = match config.external_runtime {
        Some(_) => &endpoints.context.runtime_name,
        None => CONTAINERD,
    };
    let Some(importer) = Importer::for_runtime(name, config.runtime_socket()) else {
        let text = format!("images can be loaded only into containerd and CRI-O, not {name}; use a registry");
        return response::text(StatusCode::NOT_IMPLEMENTED, text);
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

/// Syncs the imported images to disk, and lets all pods use them. This includes an image that was private because it
/// had been pulled with credentials.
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

/// Saves an upload under its digest, so that identical archives are stored once. Returns the file, and whether it is new.
async fn receive(dir: &Path, upload: u64, mut body: Incoming) -> io::Result<(PathBuf, bool)> {
    fs::create_dir_all(dir).await?;
    let fresh = dir.join(format!(".upload-{upload}"));
    let received = async {
        let (mut file, mut digest) = (File::create(&fresh).await?, Sha256::new());
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(io::Error::other)?.into_data() {
                digest.update(&data);
                file.write_all(&data).await?;
            }
        }
        file.sync_all().await?;
        let archive = dir.join(format!("{}.tar", hex::encode(digest.finalize())));
        let is_new = !fs::try_exists(&archive).await?;
        let (from, to) = (fresh.clone(), archive.clone());
        nodeagent_server_host::tasks::blocking(move || disk::rename(&from, &to)).await?;
        Ok((archive, is_new))
    };
    let result = received.await;
    if result.is_err() {
        let _ = fs::remove_file(&fresh).await;
    }
    result
}
