package admin

import (
	"context"
	"net/http"
	"time"
)

// StopPath is the route at which a caller reserves the stop of this node.
const StopPath = "/stop-reservation"

// StopReserver keeps two callers from each stopping a different node of a cluster that can lose only one.
type StopReserver interface {
	// ReserveStop returns for how long no other node's stop can be reserved, or why this node must not stop now.
	ReserveStop(ctx context.Context) (time.Duration, error)
}

// stopReservation is the response of StopPath.
type stopReservation struct {
	Reserved    bool   `json:"reserved"`
	ExpiresInMs int64  `json:"expires_in_ms,omitempty"`
	State       string `json:"state,omitempty"`
}

func (s *Server) reserveStop(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), snapshotTimeout)
	defer cancel()
	lifetime, err := s.opts.Stops.ReserveStop(ctx)
	if err != nil {
		reply(w, http.StatusServiceUnavailable, stopReservation{State: err.Error()})
		return
	}
	reply(w, http.StatusOK, stopReservation{Reserved: true, ExpiresInMs: lifetime.Milliseconds()})
}
