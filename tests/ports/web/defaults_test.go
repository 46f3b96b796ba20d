package web

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestDefaults_SurviveTheLeadersCrashWithoutLossOrRepeats(t *testing.T) {
	for name, nodes := range map[string]int{"a restart": 1, "a new leader": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := site.Start(t, site.Options{Nodes: nodes, WebSocket: true})
			f.AwaitFeatures()
			trigger := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				leader := f.Leader()
				f.Node(leader).Kill()
				if nodes == 1 {
					f.Launch(leader)
				}
			}))
			defer trigger.Close()
			args := []string{trigger.URL}
			for _, n := range f.Nodes {
				args = append(args, wsURL(n))
			}
			runScript(t, "defaults.mjs", args...)
		})
	}
}
