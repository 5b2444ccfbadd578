package main

import (
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const jobBytes = 100

// A ledger records when each job was scheduled, confirmed and delivered.
type ledger struct {
	// id distinguishes this run's jobs from those that an interrupted run left in the queue.
	id    uint64
	epoch time.Time

	mutex                 sync.Mutex
	jobs                  []jobTimes
	delivered, duplicates int
}

// Times count from the ledger's epoch, and are zero until the event happens.
type jobTimes struct{ scheduled, confirmed, delivered time.Duration }

func newLedger() *ledger {
	return &ledger{id: rand.Uint64(), epoch: time.Now(), jobs: make([]jobTimes, 0, 1<<20)}
}

func (l *ledger) now() time.Duration { return time.Since(l.epoch) }

// publish sends a new job: the ledger's id, the job's index, and random bytes that cannot be compressed.
func (l *ledger) publish(send publisher, scheduled time.Duration) {
	l.mutex.Lock()
	index := len(l.jobs)
	l.jobs = append(l.jobs, jobTimes{scheduled: scheduled})
	l.mutex.Unlock()

	job := binary.LittleEndian.AppendUint64(make([]byte, 0, jobBytes+8), l.id)
	job = binary.LittleEndian.AppendUint64(job, uint64(index))
	for len(job) < jobBytes {
		job = binary.LittleEndian.AppendUint64(job, rand.Uint64())
	}
	check(send(job[:jobBytes]))

	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.jobs[index].confirmed = l.now()
}

func (l *ledger) recordDelivery(job []byte) {
	if len(job) != jobBytes || binary.LittleEndian.Uint64(job) != l.id {
		return
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	times := &l.jobs[binary.LittleEndian.Uint64(job[8:])]
	if times.delivered != 0 {
		l.duplicates++
		return
	}
	times.delivered = l.now()
	l.delivered++
}

func (l *ledger) undelivered() int {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return len(l.jobs) - l.delivered
}

func (l *ledger) snapshot() (jobs []jobTimes, duplicates int) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	return slices.Clone(l.jobs), l.duplicates
}
