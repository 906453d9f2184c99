//! Delays that look like an illness but are none, and the time to recover. The simulator has the real faults.

use super::*;

const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

struct Observer {
    vitals: Vitals,
    now_ms: u64,
}

impl Observer {
    fn new() -> Self {
        let mut observer = Self { vitals: Vitals::default(), now_ms: 1_000 };
        for node in OTHERS {
            assert!(observer.vitals.link_up(node, 4, true));
        }
        observer.hear(0, &Pulse::default());
        observer
    }

    fn beat(&mut self) -> Vec<NodeId> {
        for _ in 0..2 {
            self.now_ms += 100;
            self.vitals.tick(self.now_ms);
        }
        self.vitals.beat(self.now_ms, OTHERS.into(), false)
    }

    /// Both other peers send this pulse, and a beat follows.
    fn hear(&mut self, delay_ms: u64, pulse: &Pulse) -> Vec<NodeId> {
        let frame = Frame::Pulse(Pulse { sent_ms: self.now_ms - delay_ms, ..pulse.clone() });
        for node in OTHERS {
            self.vitals.received(self.now_ms, node, Some(&frame));
        }
        self.beat()
    }

    fn beats_to_recover(&mut self) -> u64 {
        (0..20).for_each(|_| drop(self.beat()));
        assert_eq!(self.vitals.illness(), Some(Illness::CutOff));
        for node in OTHERS {
            assert!(!self.vitals.link_up(node, 4, true));
        }
        (1..1_000)
            .find(|_| self.hear(0, &Pulse::default()).is_empty() && self.vitals.illness().is_none())
            .unwrap()
    }
}

#[test]
fn late_pulses_mean_lost_packets_only_without_another_explanation() {
    for (pulse, is_busy, expected) in [
        (Pulse::default(), false, Some(Illness::LossyLinks)),
        (Pulse::default(), true, None),
        (Pulse { lag_ms: 20, ..Pulse::default() }, false, Some(Illness::LossyLinks)),
        (Pulse { lag_ms: 100, ..Pulse::default() }, false, None),
        (Pulse { has_delays_elsewhere: true, ..Pulse::default() }, false, None),
        (Pulse { padding: vec![0; 1 << 20], ..Pulse::default() }, false, None),
    ] {
        let mut observer = Observer::new();
        for delay_ms in [0, 0, 200].repeat(10) {
            if is_busy {
                observer.vitals.set_busy();
            }
            observer.hear(delay_ms, &pulse);
        }
        assert_eq!(observer.vitals.illness(), expected);
    }
}

#[test]
fn neither_a_pause_of_this_peer_nor_a_slow_frame_is_silence() {
    let mut observer = Observer::new();
    observer.now_ms += 60_000;
    for _ in 0..100 {
        assert_eq!(observer.beat(), []);
        for node in OTHERS {
            observer.vitals.received(observer.now_ms, node, None);
        }
    }
}

#[test]
fn a_link_that_works_in_one_direction_is_silent() {
    let mut observer = Observer::new();
    let pulse = Pulse { misses_frames: true, ..Pulse::default() };
    assert_eq!((0..50).flat_map(|_| observer.hear(0, &pulse)).collect::<Vec<_>>(), OTHERS);
}

#[test]
fn a_peer_with_an_older_version_is_never_silent() {
    let mut observer = Observer::new();
    observer.vitals.link_up(OTHERS[0], 3, false);
    assert_eq!((0..50).flat_map(|_| observer.beat()).collect::<Vec<_>>(), OTHERS[1..]);
    assert!(observer.vitals.pulses(observer.now_ms, false).all(|(to, _)| to != OTHERS[0]));
}

#[test]
fn each_relapse_doubles_the_time_to_recover() {
    let mut observer = Observer::new();
    assert_eq!([(); 4].map(|()| observer.beats_to_recover()), [50, 100, 200, 200]);
}

#[test]
fn the_survivor_of_stopped_peers_recovers_at_once() {
    let mut observer = Observer::new();
    OTHERS.into_iter().for_each(|node| observer.vitals.link_down(node));
    assert_eq!(observer.beats_to_recover(), 1);
    assert_eq!(observer.vitals.silence_alarms, 0);
}

#[test]
fn links_that_time_out_between_few_beats_are_silent_too() {
    let mut observer = Observer::new();
    (0..6).for_each(|_| assert_eq!(observer.beat(), []));
    OTHERS.into_iter().for_each(|node| observer.vitals.link_down(node));
    assert_eq!(observer.beats_to_recover(), 50);
}
