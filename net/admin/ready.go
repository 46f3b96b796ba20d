package admin

import "net/http"

// ReadyScope selects the question that /readyz answers.
type ReadyScope string

const (
	// ReadyCluster asks whether every node is healthy and connected to every other, so that any one of them can be stopped. It is the default.
	ReadyCluster ReadyScope = "cluster"
	// ReadyNode asks whether this node is healthy and, unless it is the leader, connected to every running node. It suits a probe that also
	// routes traffic, because the survivors of a node failure stay ready.
	ReadyNode ReadyScope = "node"
)

// ReadySource is a Source that distinguishes readiness from health. Any other Source is ready whenever it is healthy.
type ReadySource interface {
	Source
	// Ready reports whether the scope is ready, and the state in words. It never blocks.
	Ready(scope ReadyScope) (ok bool, state string)
}

func readiness(source Source, scope ReadyScope) (ok bool, state string) {
	if r, is := source.(ReadySource); is {
		return r.Ready(scope)
	}
	return source.Healthy()
}

func (s *Server) readyz(w http.ResponseWriter, r *http.Request) {
	scope := ReadyScope(r.FormValue("scope"))
	switch scope {
	case "":
		scope = ReadyCluster
	case ReadyCluster, ReadyNode:
	default:
		http.Error(w, "unknown scope: use scope=cluster (the default) or scope=node", http.StatusBadRequest)
		return
	}
	ok, state := readiness(s.opts.Source, scope)
	status := http.StatusOK
	if !ok {
		status = http.StatusServiceUnavailable
	}
	reply(w, status, struct {
		Ready bool   `json:"ready"`
		State string `json:"state"`
	}{ok, state})
}
