package web

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestTransfer_JavaScriptWorkersKeepTheirKeys(t *testing.T) {
	f := site.Start(t, site.Options{Nodes: 3, WebSocket: true})
	f.AwaitFeatures()
	c := site.Dial(t, f.Addrs())
	runWorkers := func(t *testing.T, change func(leader int)) {
		_, err := c.Declare(t.Context(), "jobs", client.DeclareOptions{Partitions: 1})
		check(t, err)
		settings := []byte(`{"shared":true,"ordered":true}`)
		_, err = c.DeclareGroup(t.Context(), "jobs", "workers", client.GroupOptions{Settings: settings})
		check(t, err)
		f.AwaitHealthy()
		leader := f.Leader()
		trigger := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { change(leader) }))
		defer trigger.Close()
		runScript(t, "transfer.mjs", trigger.URL, wsURL(f.Nodes[0]), wsURL(f.Nodes[1]), wsURL(f.Nodes[2]))
		check(t, c.DeleteTopic(t.Context(), "jobs"))
	}
	t.Run("on request", func(t *testing.T) {
		runWorkers(t, func(leader int) {
			await.True(t, "the leadership has moved", func() bool {
				_, err := c.TransferLeader(t.Context(), (leader+1)%len(f.Nodes)) // a follower that lags is refused
				return err == nil
			})
		})
	})
	t.Run("when the leader stops", func(t *testing.T) { runWorkers(t, f.Stop) })
}
