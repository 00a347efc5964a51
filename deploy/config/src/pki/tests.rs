use super::{Holder, Names, Pki, SERVER_HOLDERS, VALIDITY};
use jiff::{Timestamp, ToSpan as _};
use std::os::unix::fs::PermissionsExt as _;
use support::Random;

#[test]
fn what_is_good_stays_and_what_is_due_is_renewed() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    let now = Timestamp::now();
    let random = Random::from_os();
    let addresses = ["10.200.0.1".parse().expect("an address")];
    pki.ensure(&addresses, &random, now).expect("made");
    let ca = pki.ca().expect("ca");
    let key = pki.encryption_keys().expect("keys");
    let first = pki.identity(Holder::Admin).expect("admin").cert_pem;
    pki.ensure(&addresses, &random, now).expect("kept");
    assert_eq!(pki.identity(Holder::Admin).expect("admin").cert_pem, first);

    let hours = i64::try_from(VALIDITY.as_secs() / 3600 * 3 / 4).expect("small");
    pki.ensure(&addresses, &random, now + hours.hours())
        .expect("renewed");
    assert_ne!(pki.identity(Holder::Admin).expect("admin").cert_pem, first);
    assert_eq!(pki.ca().expect("ca"), ca);
    assert_eq!(pki.encryption_keys().expect("keys"), key);
}

fn names(pki: &Pki, holder: Holder) -> Vec<String> {
    let text = pki.identity(holder).expect("an identity").cert_pem;
    super::Certificate::parse(&text).expect("a certificate").names
}

#[test]
fn a_lost_public_key_of_service_accounts_is_derived_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    let file = directory.path().join("sa.pub");
    let ensure = || {
        pki.ensure(&[], &Random::from_os(), Timestamp::now())
            .expect("created");
        std::fs::read(&file).expect("a public key")
    };
    let first = ensure();
    std::fs::remove_file(&file).expect("removed");
    assert_eq!(ensure(), first);
}

#[test]
fn a_new_address_is_added_to_those_that_a_certificate_has() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    for address in ["10.0.0.1", "10.0.0.4"] {
        let address = [address.parse().expect("an address")];
        pki.ensure(&address, &Random::from_os(), Timestamp::now())
            .expect("made");
    }
    for holder in [Holder::ApiServer, Holder::StoreMember] {
        let names = names(&pki, holder);
        for name in ["10.0.0.1", "10.0.0.4", "localhost"] {
            assert!(names.iter().any(|n| n == name), "{name} is not in {names:?}");
        }
    }
}

#[test]
fn a_running_server_renews_what_is_due_and_adds_new_endpoints_only() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    let now = Timestamp::now();
    pki.ensure(&[], &Random::from_os(), now).expect("made");
    let wanted = Names::from_addresses(&["10.0.0.9".parse().expect("an address")]);
    let renew = |endpoints: &[String], now| {
        let renewed = pki.renew(&SERVER_HOLDERS, &wanted, endpoints, now);
        renewed.expect("renewed")
    };
    assert!(renew(&[], now).is_empty());
    assert_eq!(renew(&["api.example.com".to_owned()], now), ["apiserver"]);
    let hours = i64::try_from(VALIDITY.as_secs() / 3600 * 3 / 4).expect("small");
    assert_eq!(renew(&[], now + hours.hours()).len(), SERVER_HOLDERS.len());
    let names = names(&pki, Holder::ApiServer);
    assert!(names.iter().any(|name| name == "10.0.0.9"), "{names:?}");
}

#[test]
fn a_running_server_adds_the_name_in_its_cluster_domain() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    let now = Timestamp::now();
    pki.ensure(&[], &Random::from_os(), now).expect("made");
    let wanted = Names {
        domain: "example.test".to_owned(),
        ..Names::from_addresses(&[])
    };
    assert_eq!(
        pki.renew(&SERVER_HOLDERS, &wanted, &[], now).expect("renewed"),
        ["apiserver"]
    );
    assert!(names(&pki, Holder::ApiServer).contains(&"kubernetes.default.svc.example.test".to_owned()));
}

#[test]
fn an_authority_that_is_lost_is_not_replaced_in_silence() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    pki.ensure(&[], &Random::from_os(), Timestamp::now())
        .expect("made");
    std::fs::remove_file(directory.path().join("ca.crt")).expect("removed");
    let error = pki
        .ensure(&[], &Random::from_os(), Timestamp::now())
        .expect_err("refused");
    assert!(error.to_string().contains("ca.crt is missing"), "{error}");
}

#[test]
fn secrets_are_for_the_owner_only() {
    let directory = tempfile::tempdir().expect("a directory");
    Pki::new(directory.path())
        .ensure(&[], &Random::from_os(), Timestamp::now())
        .expect("made");
    for entry in std::fs::read_dir(directory.path())
        .expect("a directory")
        .flatten()
    {
        let mode = entry.metadata().expect("a file").permissions().mode() & 0o777;
        let public = entry.path().extension().is_some_and(|e| e == "crt" || e == "pub");
        assert_eq!(
            mode,
            if public { 0o644 } else { 0o600 },
            "{}",
            entry.path().display()
        );
    }
}

#[test]
fn keys_that_were_in_use_are_never_generated_again() {
    for name in [
        "ca.crt",
        "ca.key",
        "store-ca.crt",
        "store-ca.key",
        "sa.key",
        "encryption.key",
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::new(directory.path());
        let path = directory.path().join(name);
        let ensure = || pki.ensure(&[], &Random::from_os(), Timestamp::now());
        ensure().expect("made");
        std::fs::write(directory.path().join(super::MEMBERS), "[]").expect("written");
        std::fs::remove_file(&path).expect("removed");
        let error = ensure().expect_err("refused").to_string();
        assert!(
            error.contains(&format!("/{name} is missing")) && !path.exists(),
            "{error}"
        );
    }
}

#[test]
fn a_foreign_key_with_one_of_our_names_is_set_aside() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = |name: &str| directory.path().join(name);
    for name in ["ca.key", "admin.key"] {
        std::fs::write(at(name), "theirs").expect("written");
    }
    Pki::new(directory.path())
        .ensure(&[], &Random::from_os(), Timestamp::now())
        .expect("made");
    for name in ["ca.key.replaced-1", "admin.key.replaced-1"] {
        assert_eq!(std::fs::read(at(name)).expect("kept"), b"theirs");
    }
}

/// Returns the certificates that aren't valid at this time.
fn invalid(pki: &Pki, now: Timestamp) -> Vec<&'static str> {
    let all = pki.ends().into_iter().chain(pki.authorities());
    all.filter(|one| !(one.from..one.until).contains(&now))
        .map(|one| one.name)
        .collect()
}

fn renew(pki: &Pki, now: Timestamp) -> Vec<&'static str> {
    pki.renew(&SERVER_HOLDERS, &Names::from_addresses(&[]), &[], now)
        .expect("renewed")
}

#[test]
fn a_cluster_that_is_founded_ahead_needs_no_repair() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    let now = Timestamp::now();
    pki.ensure(&[], &Random::from_os(), now + VALIDITY).expect("made");
    assert_eq!([invalid(&pki, now), renew(&pki, now)], [[""; 0]; 2]);
    assert_eq!(pki.ca_for_clients(now).expect("ca"), pki.ca().expect("ca"));
}

#[test]
fn after_any_wrong_clock_one_renewal_makes_all_certificates_valid() {
    let now = Timestamp::now();
    for wrong in [
        now + VALIDITY,
        now + VALIDITY * 20,
        now - VALIDITY * 2,
        Timestamp::UNIX_EPOCH,
    ] {
        let directory = tempfile::tempdir().expect("a directory");
        let pki = Pki::new(directory.path());
        pki.ensure(&[], &Random::from_os(), now).expect("made");
        renew(&pki, wrong);
        assert_eq!(renew(&pki, wrong), [""; 0], "{wrong}");
        assert!(invalid(&pki, now).iter().all(|name| *name == "admin"), "{wrong}");
        let later = now + 1.minute();
        renew(&pki, later);
        assert_eq!(
            [invalid(&pki, later), renew(&pki, later)],
            [[""; 0]; 2],
            "{wrong}"
        );
    }
}

/// 0.4.0 has backdated its CAs and certificates by only five minutes.
#[test]
fn keys_that_start_in_the_future_are_mended() {
    let directory = tempfile::tempdir().expect("a directory");
    let pki = Pki::new(directory.path());
    for name in ["ca", "store-ca"] {
        let key = trireme_tls::generate_key().expect("a key");
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(2040, 1, 1);
        let certificate = params.self_signed(&key).expect("a CA");
        let files = pki.pair(name);
        std::fs::write(files.cert, certificate.pem()).expect("written");
        std::fs::write(files.key, key.serialize_pem()).expect("written");
    }
    let [now, ahead] =
        ["2027", "2041"].map(|year| format!("{year}-01-01T00:00:00Z").parse().expect("a time"));
    pki.ensure(&[], &Random::from_os(), ahead).expect("made");
    assert_eq!(renew(&pki, now).len(), SERVER_HOLDERS.len());
    assert_eq!(invalid(&pki, now), ["ca", "store-ca"]);
    let trusted = pem::parse_many(pki.ca_for_clients(now).expect("ca")).expect("PEM");
    let (_, copy) = x509_parser::parse_x509_certificate(trusted[1].contents()).expect("a copy");
    assert!(copy.validity().not_before.timestamp() < now.as_second());
    assert!(super::is_key_of(&pki.ca_key().expect("a key"), &pem::encode(&trusted[1])).expect("read"));
}
