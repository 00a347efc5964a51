//! A plan as text.

use super::plan::Plan;
use super::step::Action;
use crate::advice;
use crate::history::difference;
use trireme_host::output::printable;

pub fn lines(plan: &Plan) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for step in &plan.steps {
        let label = &step.label;
        lines.push(match &step.action {
            Action::Create => format!("  create {label}"),
            Action::Update(_) => format!("  update {label}"),
            Action::Adopt(_) => format!("  give {label} its earlier owners"),
            Action::Bind => format!(
                "  bind {label} to the volume {}",
                step.volume().unwrap_or_default()
            ),
        });
        lines.extend(
            step.takes_back
                .iter()
                .map(|change| format!("    takes back: {change}")),
        );
        if let Some(volume) = step.volume().filter(|_| step.deleted_volume.is_some()) {
            lines.push(format!(
                "  create persistentvolume/{volume}, for the files of that claim"
            ));
        }
        let Action::Update(present) = &step.action else {
            continue;
        };
        let changed = if step.is_confidential {
            vec!["Its values aren't shown.".to_owned()]
        } else {
            difference::lines(Some(present), Some(&step.object))?
        };
        lines.extend(changed.iter().map(|line| format!("    {line}")));
    }
    if !plan.derived.is_empty() {
        let counts: Vec<_> = plan
            .derived
            .iter()
            .map(|(resource, count)| format!("{resource} ({count})"))
            .collect();
        lines.push(format!("Left to their controllers: {}", counts.join(", ")));
    }
    for (heading, reasons) in [
        ("Left alone:", &plan.kept),
        ("Refused:", &plan.refused),
        ("Can't be brought back:", &plan.lost),
    ] {
        lines.extend((!reasons.is_empty()).then(|| heading.to_owned()));
        lines.extend(reasons.iter().map(|reason| format!("  {}", advice::text(reason))));
    }
    lines.extend(plan.notes.iter().cloned());
    Ok(lines.iter().map(|line| printable(line)).collect())
}
