//! CPU time used by processes outside the comparison. A high value marks disturbed measurements.

use std::fs;

use crate::servers::Servers;

/// CPU times at the start of a measurement, in clock ticks (USER_HZ, proc(5)).
#[derive(Debug)]
pub struct OtherLoad {
    busy: f64,
    all: f64,
    ours: f64,
}

impl OtherLoad {
    pub fn begin(servers: &Servers) -> Self {
        let (busy, all) = machine();
        Self { busy, all, ours: ours(servers) }
    }

    /// CPU time since the start used neither by the servers nor by this process, in percent of all CPUs. `None` if no
    /// time has passed.
    pub fn percent(&self, servers: &Servers) -> Option<f64> {
        let (busy, all) = machine();
        let all = all - self.all;
        // The time of a killed server is no longer available.
        let ours = (ours(servers) - self.ours).max(0.0);
        (all > 0.0).then(|| 100.0 * ((busy - self.busy - ours) / all).clamp(0.0, 1.0))
    }
}

/// Busy and total ticks of the machine. Time stolen by the hypervisor counts as busy.
fn machine() -> (f64, f64) {
    let text = fs::read_to_string("/proc/stat").unwrap_or_default();
    let line = text.lines().next().unwrap_or_default();
    // user nice system idle iowait irq softirq steal. Guest time is already included in user.
    let ticks: Vec<f64> =
        line.split_whitespace().skip(1).take(8).filter_map(|field| field.parse().ok()).collect();
    let all: f64 = ticks.iter().sum();
    let idle: f64 = ticks.iter().skip(3).take(2).sum();
    (all - idle, all)
}

fn ours(servers: &Servers) -> f64 {
    let own = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = own.rsplit_once(") ").map(|(_, rest)| rest.split(' '));
    let own: f64 =
        fields.into_iter().flatten().skip(11).take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
    own + servers.0.iter().filter_map(|server| server.processor_seconds().ok()).sum::<f64>() * 100.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_is_a_percentage() {
        let servers = Servers::default();
        let other_load = OtherLoad::begin(&servers);
        std::thread::sleep(std::time::Duration::from_millis(50));
        let share = other_load.percent(&servers).unwrap();
        assert!((0.0..=100.0).contains(&share));
    }
}
