package main

import "time"

// An open loop that is behind its schedule gets this much extra time to send the remaining jobs.
const overtimeMax = time.Second

// closedLoop has each producer publish its next job as soon as the last one is confirmed.
func closedLoop(l *ledger, publishers []publisher, end time.Duration) {
	inParallel(len(publishers), func(i int) {
		for now := l.now(); now < end; now = l.now() {
			l.publish(publishers[i], now)
		}
	})
}

// openLoop schedules jobs at even intervals. A job that waits for a free producer keeps its scheduled time.
func openLoop(l *ledger, publishers []publisher, end time.Duration, rate int) {
	schedule := make(chan time.Duration)
	go func() {
		defer close(schedule)
		timer := newPreciseTimer()
		defer timer.Close()
		for due := l.now(); due < end && l.now() < end+overtimeMax; due += time.Second / time.Duration(rate) {
			timer.sleep(due - l.now())
			schedule <- due
		}
	}()
	inParallel(len(publishers), func(i int) {
		for due := range schedule {
			l.publish(publishers[i], due)
		}
	})
}
