use super::catalogue::{self, Verdict};
use crate::flags::{Cli, Command};
use crate::saved::agent_of;
use crate::{config_file, configuration};
use clap::{CommandFactory as _, Parser as _};

/// For each field that works, a value other than the default.
/// Further fields that it needs come after a semicolon.
const EXAMPLES: &str = "allowedUnsafeSysctls: [net.*, kernel.sem]
cgroupDriver: systemd
clusterDNS: [10.0.0.1, 10.0.0.2]
clusterDomain: a.test
containerLogMaxFiles: 2
containerLogMaxSize: 1Mi
containerRuntimeEndpoint: unix:///a.sock
evictionHard: {}
evictionMaxPodGracePeriod: 9
evictionMinimumReclaim: {nodefs.available: 1Gi}
evictionPressureTransitionPeriod: 1s
evictionSoft: {memory.available: 1%};evictionSoftGracePeriod: {memory.available: 1m}
evictionSoftGracePeriod: {memory.available: 1m}
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 0
imageMinimumGCAge: 1h
kubeReserved: {cpu: 1m, pid: '5'}
maxPods: 9
nodeLeaseDurationSeconds: 40
nodeStatusUpdateFrequency: 1m0s
podPidsLimit: 99
providerID: a://b
registerWithTaints: [{key: a, effect: NoSchedule}, {key: b, value: c, effect: NoExecute}]
resolvConf: ''
seccompDefault: true
shutdownGracePeriod: 1m
shutdownGracePeriodCriticalPods: 1s
staticPodPath: /manifests
systemReserved: {memory: 1Mi}";

/// Returns the configuration of an agent whose flags have been saved and read again.
fn configured(fields: &str) -> Result<String, String> {
    let configure = || {
        let text = format!(
            "apiVersion: {}\nkind: {}\n{fields}",
            super::API_VERSION,
            super::KIND
        );
        let flags = config_file::flags(Cli::command().find_subcommand("agent").unwrap(), &text, |_| false)?;
        let line = "trireme agent --name n --address 10.0.0.2 --server s:1 --ca /dev/null";
        let Command::Agent(agent) =
            Cli::try_parse_from(line.split(' ').map(str::to_owned).chain(flags))?.command
        else {
            panic!("another command");
        };
        configuration::agent(&agent_of(&yaml::to_string(&agent)?)?)
    };
    configure()
        .map(|config| format!("{config:?}"))
        .map_err(|error| format!("{error:#}"))
}

#[test]
fn every_field_changes_the_agents_configuration_or_is_refused_with_its_reason() {
    let mut fields: Vec<_> = catalogue::all()
        .filter(|(field, _)| !field.contains('.'))
        .collect();
    fields.sort_by_key(|(field, _)| *field);
    assert_eq!(
        fields.iter().map(|(field, _)| *field).collect::<Vec<_>>(),
        include_str!("fields.txt").lines().skip(1).collect::<Vec<_>>()
    );
    for (field, verdict) in fields {
        if let Verdict::Fixed { reason, .. } = verdict {
            let error = configured(&format!("{field}: 7")).unwrap_err();
            assert!(error.ends_with(&format!("{field}: {reason}")), "{error}");
            continue;
        }
        let example = EXAMPLES
            .lines()
            .find(|line| line.starts_with(&format!("{field}:")))
            .expect(field);
        let without = configured(example.split_once(';').unwrap_or_default().1).unwrap();
        match configured(&example.replace(';', "\n")) {
            Err(error) if field == "cgroupDriver" => {
                assert!(error.contains("systemd doesn't run"), "{error}")
            }
            with => assert_ne!(with.expect(field), without, "{field}"),
        }
    }
}

#[test]
fn unset_fields_and_what_the_agent_does_anyway_change_nothing() {
    let fields = "authentication: {anonymous: {enabled: false}, webhook: {cacheTTL: 0s, enabled: true}}\n\
                  logging: {options: {json: {infoBufferSize: '0'}}}\nmemorySwap: {}\nimageMinimumGCAge: 0s\n\
                  containerRuntimeEndpoint: ''\nrotateCertificates: true\nevictionHard:\npodPidsLimit: -1";
    assert_eq!(configured(fields).unwrap(), configured("").unwrap());
}

#[test]
fn one_error_names_all_refused_fields() {
    let fields = "authentication: {anonymous: {enabled: true}}\nfeatureGates: {A: false}\ncpuCFSQuota: false\n\
                  maxPod: 1\nseccompDefault: 7";
    let error = configured(fields).unwrap_err();
    for field in [
        "authentication.anonymous.enabled",
        "featureGates.A",
        "cpuCFSQuota",
        "maxPod",
        "seccompDefault",
    ] {
        assert!(error.contains(&format!("\n  {field}: ")), "{error}");
    }
}
