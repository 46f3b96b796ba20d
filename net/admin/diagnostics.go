package admin

import (
	"bytes"
	"net/http"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

// Diagnostics is what a broker can report even while its engine is stalled. Any goroutine may call its methods.
type Diagnostics interface {
	// Latency returns the histograms for /metrics, and Counters further metrics about the process.
	Latency() *stat.Latency
	Counters() []Counter
	// Settings returns the configuration, without secrets.
	Settings() map[string]any
	// StallTrace returns the execution trace of the latest stall, or nil, and when it was saved.
	StallTrace() (trace []byte, saved time.Time)
}

func (s *Server) settings(w http.ResponseWriter, _ *http.Request) {
	reply(w, http.StatusOK, s.opts.Diagnostics.Settings())
}

func (s *Server) stallTrace(w http.ResponseWriter, r *http.Request) {
	trace, saved := s.opts.Diagnostics.StallTrace()
	if trace == nil {
		http.Error(w, "no stall has been traced: that needs the setting stall_trace, and then a slow commit",
			http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("Cache-Control", "no-store")
	http.ServeContent(w, r, "", saved, bytes.NewReader(trace))
}
