package main

import (
	"log"
	"math"
	"slices"
	"time"
)

// A window is the measured part of a run, with the CPU time used during it.
type window struct{ start, end, serverCPU, clientCPU time.Duration }

func (w window) contains(t time.Duration) bool { return w.start <= t && t < w.end }

type result struct {
	Completed   float64 `json:"completed_per_s"`
	Published   float64 `json:"published_per_s"`
	ConfirmP50  float64 `json:"confirm_p50_ms"`
	ConfirmP99  float64 `json:"confirm_p99_ms"`
	DeliveryP50 float64 `json:"delivery_p50_ms"`
	DeliveryP99 float64 `json:"delivery_p99_ms"`
	ServerCPU   int64   `json:"server_cpu_us_per_job"`
	ClientCPU   int64   `json:"client_cpu_us_per_job"`
	Duplicates  int     `json:"duplicates"`
}

// summarize counts the events inside the window. Latencies cover the jobs that were scheduled or delivered in it,
// so that a stall at either end is included.
func summarize(l *ledger, w window) result {
	jobs, duplicates := l.snapshot()
	var published, completed int64
	var confirms, deliveries []time.Duration
	for _, job := range jobs {
		if w.contains(job.confirmed) {
			published++
		}
		if w.contains(job.delivered) {
			completed++
		}
		if w.contains(job.scheduled) || w.contains(job.delivered) {
			confirms = append(confirms, job.confirmed-job.scheduled)
			deliveries = append(deliveries, job.delivered-job.scheduled)
		}
	}
	if completed == 0 {
		log.Fatal("no job was completed during the measurement")
	}
	seconds := (w.end - w.start).Seconds()
	return result{
		Completed:   math.Round(float64(completed) / seconds),
		Published:   math.Round(float64(published) / seconds),
		ConfirmP50:  percentileMillis(confirms, 0.5),
		ConfirmP99:  percentileMillis(confirms, 0.99),
		DeliveryP50: percentileMillis(deliveries, 0.5),
		DeliveryP99: percentileMillis(deliveries, 0.99),
		ServerCPU:   w.serverCPU.Microseconds() / completed,
		ClientCPU:   w.clientCPU.Microseconds() / completed,
		Duplicates:  duplicates,
	}
}

// percentileMillis sorts the samples, and uses the nearest-rank method.
func percentileMillis(samples []time.Duration, fraction float64) float64 {
	slices.Sort(samples)
	rank := int(math.Ceil(float64(len(samples)) * fraction))
	return float64(samples[rank-1].Microseconds()) / 1000
}
