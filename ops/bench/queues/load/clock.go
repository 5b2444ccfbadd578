package main

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the user and system time that the processes have used.
func cpuTime(pids ...int) (total time.Duration) {
	for _, pid := range pids {
		clock := int32(^pid<<3 | 2) // As clock_getcpuclockid(3) computes it.
		var used unix.Timespec
		check(os.NewSyscallError("reading a process's CPU clock", unix.ClockGettime(clock, &used)))
		total += time.Duration(used.Nano())
	}
	return total
}

// A preciseTimer replaces time.Sleep, which can wake a millisecond late. That delay would count as latency.
type preciseTimer struct {
	*os.File
	descriptor int
}

func newPreciseTimer() preciseTimer {
	descriptor := must(unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK))
	return preciseTimer{os.NewFile(uintptr(descriptor), "timer"), descriptor}
}

func (t preciseTimer) sleep(duration time.Duration) {
	if duration <= 0 {
		return
	}
	check(unix.TimerfdSettime(t.descriptor, 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(duration))}, nil))
	var expirations [8]byte
	must(t.Read(expirations[:]))
}
