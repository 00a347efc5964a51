//! Replacements for the public images of the add-ons, for mirrors and for machines without internet access.

use anyhow::bail;
use clap::Args;

#[derive(Debug, Default, Args)]
pub struct Images {
    /// Use another image for `traefik`, `registry`, `prometheus`, `syslog-ng` or `coredns`; repeatable
    #[arg(long = "image", value_name = "PROGRAM=IMAGE", value_parser = replacement)]
    pub replacements: Vec<(String, String)>,
    /// Pull the other images from this registry, under their usual paths
    #[arg(long, value_name = "HOST[:PORT][/PATH]", value_parser = registry)]
    pub image_registry: Option<String>,
}

impl Images {
    /// The image to run in place of a public one. Public images are named with their registry.
    pub fn instead_of(&self, public: &str) -> String {
        let mut replacements = self.replacements.iter();
        if let Some((_, image)) = replacements.rfind(|(name, _)| name == program(public)) {
            return image.clone();
        }
        match (&self.image_registry, public.split_once('/')) {
            (Some(registry), Some((_, path))) => format!("{registry}/{path}"),
            _ => public.to_owned(),
        }
    }

    /// # Errors
    /// When a replacement is for none of these public images.
    pub fn check(&self, public: &[String]) -> anyhow::Result<()> {
        let mut programs: Vec<_> = public.iter().map(|image| program(image)).collect();
        programs.sort_unstable();
        programs.dedup();
        for (name, _) in &self.replacements {
            if !programs.contains(&name.as_str()) {
                bail!(
                    "--image names `{name}`, but these add-ons run only: {}",
                    programs.join(", ")
                );
            }
        }
        Ok(())
    }
}

/// The last part of an image's path.
fn program(image: &str) -> &str {
    let last = image.rsplit('/').next().unwrap_or(image);
    last.split(':').next().unwrap_or(last)
}

fn is_reference(text: &str) -> bool {
    !text.is_empty() && !text.contains("://") && !text.contains(char::is_whitespace)
}

#[derive(Debug, thiserror::Error)]
#[error("expected a program and an image, such as traefik=example.com/traefik:v3")]
struct InvalidReplacement;

fn replacement(text: &str) -> Result<(String, String), InvalidReplacement> {
    match text.split_once('=') {
        Some((program, image)) if is_reference(image) => Ok((program.to_owned(), image.to_owned())),
        _ => Err(InvalidReplacement),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("expected a registry without a scheme, such as mirror.example.com:5000")]
struct InvalidRegistry;

fn registry(text: &str) -> Result<String, InvalidRegistry> {
    let registry = text.trim_end_matches('/');
    if is_reference(registry) {
        Ok(registry.to_owned())
    } else {
        Err(InvalidRegistry)
    }
}
