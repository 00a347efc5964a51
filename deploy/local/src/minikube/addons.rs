//! Features that other local clusters have as addons, and how to get them here.

use anyhow::{Context as _, bail};

struct Addon {
    name: &'static str,
    built_in: bool,
    how: &'static str,
}

const fn built_in(name: &'static str, how: &'static str) -> Addon {
    Addon {
        name,
        built_in: true,
        how,
    }
}

const fn other(name: &'static str, how: &'static str) -> Addon {
    Addon {
        name,
        built_in: false,
        how,
    }
}

const ADDONS: &[Addon] = &[
    built_in("dns", "every node answers the cluster's DNS address"),
    built_in(
        "storage-provisioner",
        "StorageClass `standard`: directories on the nodes",
    ),
    built_in("network-policy", "every node enforces NetworkPolicies"),
    built_in("metrics-server", "`kubectl top` and autoscaling work"),
    built_in("dashboard", "`trireme dashboard` opens the web console"),
    built_in(
        "metallb",
        "Services of type LoadBalancer get the addresses of the nodes",
    ),
    other(
        "ingress",
        "install any controller by its own manifest or Helm chart, as in a cloud",
    ),
    other(
        "registry",
        "load images with `trireme image load FILE`, or name a registry with `trireme up --registry-mirror`",
    ),
];

pub fn list() {
    for addon in ADDONS {
        let state = if addon.built_in {
            "built in"
        } else {
            "not included"
        };
        println!("{:<20} {state:<13} {}", addon.name, addon.how);
    }
}

/// # Errors
/// When the feature isn't built in or doesn't exist; the error says what to do.
pub fn enable(name: &str) -> anyhow::Result<()> {
    let addon = ADDONS
        .iter()
        .find(|addon| addon.name == name)
        .with_context(|| format!("no addon `{name}`; `trireme addons list` lists them"))?;
    if !addon.built_in {
        bail!("`{name}` isn't part of Trireme: {}", addon.how);
    }
    println!("`{name}` is built in and always on: {}", addon.how);
    Ok(())
}
