package stalls

import (
	"bytes"
	"fmt"
	"runtime/trace"
	"sync/atomic"
	"time"
)

const (
	// The runtime keeps the last traceWindow, or less if that exceeds about windowBytes.
	traceWindow = 5 * time.Second
	windowBytes = 16 << 20
	// maxTraceBytes bounds a saved trace.
	maxTraceBytes = 64 << 20
)

// Recorder traces the process continuously, and keeps the last saved window in memory, because the disk may be what
// has stalled. A process can run only one.
type Recorder struct {
	flight *trace.FlightRecorder
	last   atomic.Pointer[savedTrace]
}

type savedTrace struct {
	data []byte
	at   time.Time
}

// Start begins tracing. Stop must follow unless it fails.
func (r *Recorder) Start() error {
	r.flight = trace.NewFlightRecorder(trace.FlightRecorderConfig{MinAge: traceWindow, MaxBytes: windowBytes})
	return r.flight.Start()
}

// Stop ends tracing. No Save may be in progress.
func (r *Recorder) Stop() { r.flight.Stop() }

// Save replaces the saved trace with the current window.
func (r *Recorder) Save() error {
	var b bytes.Buffer
	if _, err := r.flight.WriteTo(&b); err != nil {
		return err
	}
	if b.Len() > maxTraceBytes {
		return fmt.Errorf("it has %d bytes, above the limit of %d; use /debug/pprof/trace", b.Len(), maxTraceBytes)
	}
	r.last.Store(&savedTrace{b.Bytes(), time.Now()})
	return nil
}

// Last returns the saved trace, or nil, and when it was saved. Any goroutine may call it, at any time.
func (r *Recorder) Last() (data []byte, at time.Time) {
	if t := r.last.Load(); t != nil {
		return t.data, t.at
	}
	return nil, at
}
