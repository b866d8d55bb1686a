//! Long turns of the members' event loops. They are read from the logs, which cover all restarts.

use serde_json::Value;

/// Most CPU time of one turn, in seconds. Its duration is not judged, because the runs pause processes and slow their disks.
pub(super) const TURN_CPU_MAX_S: f64 = 0.3;

/// Returns the CPU seconds and the line of the logged turn that has used the most CPU time.
pub(super) fn busiest_turn(log: &str) -> Option<(f64, &str)> {
    let lines = log
        .lines()
        .filter(|line| line.contains("event loop turn took too long"));
    let cpu_s = |line| serde_json::from_str::<Value>(line).ok()?["cpu-seconds"].as_f64();
    let turns = lines.filter_map(|line| Some((cpu_s(line)?, line)));
    turns.max_by(|one, other| one.0.total_cmp(&other.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turn_of_a_paused_process_is_not_the_busiest() {
        let paused = r#"{"msg":"event loop turn took too long","took":"9s","cpu-seconds":0.001}"#;
        let busy = r#"{"msg":"event loop turn took too long","took":"1s","cpu-seconds":0.5}"#;
        assert_eq!(busiest_turn(&[busy, paused].join("\n")), Some((0.5, busy)));
    }
}
