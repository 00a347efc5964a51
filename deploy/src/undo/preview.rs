//! A plan as text.

use super::plan::Plan;
use crate::history::difference;
use trireme_host::output::printable;
use trireme_machines::advice;

pub fn lines(plan: &Plan) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for step in &plan.steps {
        let Some(present) = &step.present else {
            lines.push(format!("  create {}", step.label()));
            continue;
        };
        if let Some(volume) = step.volume() {
            lines.push(format!("  bind {} to the volume {volume}", step.label()));
            continue;
        }
        lines.push(format!("  update {}", step.label()));
        lines.extend(
            step.overwrites
                .iter()
                .map(|change| format!("    takes back: {change}")),
        );
        let changed = match step.is_confidential {
            true => vec!["Its values aren't shown.".to_owned()],
            false => difference::lines(Some(present), Some(&step.object))?,
        };
        lines.extend(changed.iter().map(|line| format!("    {line}")));
    }
    if !plan.derived.is_empty() {
        let counts = Vec::from_iter(
            plan.derived
                .iter()
                .map(|(resource, count)| format!("{resource} ({count})")),
        );
        lines.push(format!("Left to their controllers: {}", counts.join(", ")));
    }
    for (heading, reasons) in [
        ("Left alone:", &plan.kept),
        ("Can't be brought back:", &plan.lost),
    ] {
        lines.extend((!reasons.is_empty()).then(|| heading.to_owned()));
        lines.extend(reasons.iter().map(|reason| format!("  {}", advice::text(reason))));
    }
    Ok(lines.iter().map(|line| printable(line)).collect())
}
