use super::{CredentialId, ImageAccess, NamedImage};
use std::sync::LazyLock;

static DIGESTS: LazyLock<[String; 1]> = LazyLock::new(|| ["docker.io/library/app@sha256:00".to_owned()]);

fn image(id: &str) -> NamedImage<'_> {
    NamedImage {
        id,
        tags: &[],
        digests: &*DIGESTS,
    }
}

fn credentials(secret: &str, hash: &str) -> CredentialId {
    CredentialId {
        secret_uid: Some(secret.to_owned()),
        hash: hash.to_owned(),
    }
}

#[test]
fn a_private_image_needs_the_same_secret_or_the_same_password() {
    let mut access = ImageAccess::default();
    let pull = access.begin("app:1", &[]);
    access.succeeded(pull, "a", credentials("s", "h"));
    assert!(!access.allows(image("a"), &[]));
    assert!(!access.allows(image("a"), &[credentials("other", "wrong")]));
    assert!(access.allows(image("a"), &[credentials("s", "rotated")]));
    assert!(access.allows(image("a"), &[credentials("copy", "h")]));
    access.open("a");
    assert!(access.allows(image("a"), &[]));
}

#[test]
fn an_image_is_private_during_its_pull_and_after_a_crash() {
    for reference in ["app", "library/app:2", "index.docker.io/app:1@sha256:00"] {
        let mut access = ImageAccess::default();
        access.begin(reference, &[image("old")]);
        access.tidy(&[image("old")], |_| true);
        assert!(!access.allows(image("new"), &[]), "{reference}");
        let stored = serde_json::to_vec(&access).expect("JSON");
        let mut access: ImageAccess = serde_json::from_slice(&stored).expect("records");
        access.tidy(&[image("old"), image("new")], |_| false);
        assert!(!access.allows(image("new"), &[]));
        assert!(access.allows(image("old"), &[]));
        access.tidy(&[], |_| false);
        assert_eq!(access, ImageAccess::default());
    }
}

#[test]
fn no_pull_takes_a_preloaded_image_from_other_pods() {
    let mut access = ImageAccess::default();
    let pull = access.begin("registry.test:5000/copy", &[image("a")]);
    access.succeeded(pull, "a", credentials("s", "h"));
    assert!(access.allows(image("a"), &[]));
    let pull = access.begin("app", &[]);
    access.failed(pull);
    assert!(access.allows(image("loaded later"), &[]));
}

#[test]
fn with_damaged_records_only_images_from_archives_are_open() {
    let access = ImageAccess::unknown();
    assert!(!access.allows(image("a"), &[]));
    let loaded = NamedImage {
        digests: &[],
        ..image("b")
    };
    assert!(access.allows(loaded, &[]));
}
