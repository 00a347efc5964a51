//! What each command needs before it runs. The compiler asks for an entry when a command is added.

use super::Command;
use trireme_client::Command as Client;
use trireme_local::cli::minikube::Network;
use trireme_local::cli::{Command as Local, Image, Node, Profile, Up, chaos};
use trireme_local::needs::{Instead, Needs, Purpose, Subject, Usage, Visit};
use trireme_machines::cli::operations::{Backup, Backups, Command as Operation, KeyCommand, Kubeadm, Server};
use trireme_machines::cli::{Command as Bootstrap, Target, TokenCommand};

const THIS_MACHINE: Subject = Subject::ThisMachine(Instead::Nothing);

/// Returns the command's needs, without the files of its arguments that are plain paths.
pub(super) fn of(command: &Command) -> Needs {
    match command {
        Command::Local(command) => local(command),
        Command::Client(command) => client(command),
        Command::Bootstrap(command) => on(bootstrap(command)),
        Command::Operations(command) => operation(command),
        Command::Doctor(_) => on(Subject::ThisMachine(Instead::ShowStatus)),
        Command::Run(_) | Command::Kvstore(_) => on(THIS_MACHINE),
        Command::Manual(_) | Command::Sandbox(_) => on(Subject::Nothing),
    }
}

fn on(cluster: Subject) -> Needs {
    Needs {
        cluster,
        ..Needs::default()
    }
}

fn using(usage: Usage) -> Needs {
    on(Subject::Cluster(usage))
}

fn visiting(usage: Usage, visit: Visit) -> Needs {
    Needs {
        visit,
        ..using(usage)
    }
}

fn with_purpose(mut needs: Needs, purpose: Purpose) -> Needs {
    needs.client.purpose = purpose;
    needs
}

fn local(command: &Local) -> Needs {
    match command {
        Local::Up(options) | Local::Start(options) => up(options),
        Local::Delete(_) => visiting(Usage::Local, Visit::Delete),
        Local::Status(_) => using(Usage::Administrator),
        Local::Service(_) => with_purpose(visiting(Usage::Services, Visit::Outside), Purpose::ShowService),
        Local::Image(Image::Load { .. }) => visiting(Usage::Administrator, Visit::Outside),
        Local::Image(Image::Build(_)) => with_purpose(
            visiting(Usage::Administrator, Visit::Outside),
            Purpose::BuildImage,
        ),
        Local::Image(Image::List { .. } | Image::Rm { .. }) => using(Usage::Images),
        Local::Node(Node::Ssh(_)) => with_purpose(using(Usage::Local), Purpose::Dialogue),
        Local::Node(Node::Cp(options)) => {
            let mut needs = using(Usage::Local);
            needs.client.paths.extend(options.own_file());
            needs
        }
        Local::Node(Node::Mount(options)) => {
            let mut needs = with_purpose(using(Usage::Local), Purpose::Mount);
            needs.client.paths.extend(options.source());
            needs
        }
        Local::Chaos(chaos::Command::Run(run)) => {
            let mut needs = visiting(Usage::Local, Visit::ChaosRun);
            needs.client.report = (!run.options.dry_run).then(|| run.options.report.clone());
            needs
        }
        Local::Chaos(chaos::Command::Operator(test)) => {
            let mut needs = visiting(Usage::User, Visit::OperatorTest);
            needs.client.report = Some(test.options.report.clone());
            needs
        }
        Local::Kubectl(_) => visiting(Usage::Switch, Visit::Outside),
        Local::Profile(Profile::UpdateContext(_)) => using(Usage::Switch),
        Local::Stop(_)
        | Local::Logs(_)
        | Local::Snapshot(_)
        | Local::Fault(_)
        | Local::Node(
            Node::List(_)
            | Node::Add { .. }
            | Node::Stop(_)
            | Node::Start(_)
            | Node::Delete { .. }
            | Node::Ip(_),
        )
        | Local::Profile(Profile::Pause(_) | Profile::Unpause(_)) => using(Usage::Local),
        Local::Profile(Profile::List(_) | Profile::Defaults(_))
        | Local::Forwarder { .. }
        | Local::Resolver { .. }
        | Local::SimulatedCluster { .. }
        | Local::DockerEnv(_)
        | Local::Tunnel
        | Local::Down(_) => on(Subject::Nothing),
    }
}

fn up(options: &Up) -> Needs {
    let start = Visit::Start {
        driver: options.driver,
        has_disks: options.store_disk.is_some() || options.volume_disk.is_some(),
    };
    let mut needs = visiting(Usage::Switch, start);
    if let Some(Network::Plugin(manifest)) = &options.cni {
        needs.client.paths.push(manifest.clone());
    }
    needs
}

fn client(command: &Client<Target>) -> Needs {
    match command {
        Client::Why(_) | Client::History(_) | Client::Release(_) => using(Usage::User),
        Client::Undo(_) => with_purpose(using(Usage::User), Purpose::Dialogue),
        Client::Dashboard(_) => visiting(Usage::User, Visit::Outside),
        Client::Addons(_) | Client::Debug(_) => using(Usage::Administrator),
    }
}

fn bootstrap(command: &Bootstrap) -> Subject {
    match command {
        Bootstrap::Init(_) | Bootstrap::Join(_) | Bootstrap::Leave(_) => THIS_MACHINE,
        Bootstrap::Token(TokenCommand::Generate { .. }) => Subject::Nothing,
        Bootstrap::Token(TokenCommand::Create(token)) if token.for_server || token.for_store => {
            Subject::OwnCluster
        }
        Bootstrap::Token(
            TokenCommand::Create(_) | TokenCommand::List { .. } | TokenCommand::Delete { .. },
        ) => Subject::Cluster(Usage::Administrator),
    }
}

fn operation(command: &Operation) -> Needs {
    match command {
        Operation::Apply(options) if options.schema => on(Subject::UnusedCluster(Usage::Store)),
        Operation::Apply(_) => with_purpose(using(Usage::Store), Purpose::Dialogue),
        Operation::Keys(keys) => match keys.command {
            None => on(THIS_MACHINE),
            Some(KeyCommand::List { .. }) => using(Usage::Keys),
            Some(KeyCommand::Renew { .. } | KeyCommand::Rotate(_) | KeyCommand::Revocation(_)) => {
                using(Usage::KeyChanges)
            }
        },
        Operation::Remove(_) => using(Usage::Machine(Instead::DeleteNode)),
        Operation::Server(Server::List { .. }) => using(Usage::Keys),
        Operation::Server(Server::Rejoin { .. } | Server::ResetQuorum { .. })
        | Operation::Kubeadm(Kubeadm::Import(_)) => on(THIS_MACHINE),
        Operation::Kubeadm(Kubeadm::Export(options)) if options.to_kubeadm => on(Subject::OwnCluster),
        Operation::Kubeadm(Kubeadm::Export(_)) | Operation::Store(_) => using(Usage::Store),
        // A passphrase may be asked for.
        Operation::Backup(command) => with_purpose(on(backup(command)), Purpose::Dialogue),
        Operation::Upgrade(_) => with_purpose(using(Usage::Programs), Purpose::Upgrade),
    }
}

fn backup(command: &Backup) -> Subject {
    let reading = |backups: &Backups| match backups.place {
        Some(_) => Subject::UnusedCluster(Usage::Store),
        None => Subject::Cluster(Usage::Store),
    };
    match command {
        Backup::Save(_) => Subject::Cluster(Usage::Store),
        Backup::List(options) => reading(&options.backups),
        Backup::Verify(options) => reading(&options.backups),
        Backup::Schedule(_) | Backup::Key(_) => Subject::Cluster(Usage::Machine(Instead::SaveBackup)),
        Backup::Restore(_) => THIS_MACHINE,
    }
}
