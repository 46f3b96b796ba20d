package web

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/await"
	"github.com/mortarmq/mortarmq/tests/internal/site"
)

func TestTransfer_JavaScriptWorkersKeepTheirKeys(t *testing.T) {
	f := site.Start(t, site.Options{Nodes: 3, WebSocket: true})
	f.AwaitFeatures()
	leader := f.Leader()
	c, err := client.Dial(t.Context(), f.Nodes[leader].ClientAddr)
	check(t, err)
	defer c.Close()
	_, err = c.Declare(t.Context(), "jobs", client.DeclareOptions{Partitions: 1})
	check(t, err)
	settings := []byte(`{"shared":true,"ordered":true}`)
	_, err = c.DeclareGroup(t.Context(), "jobs", "workers", client.GroupOptions{Settings: settings})
	check(t, err)
	transfer := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		await.True(t, "the leadership has moved", func() bool {
			_, err := c.TransferLeader(r.Context(), (leader+1)%len(f.Nodes)) // a follower that lags is refused
			return err == nil
		})
	}))
	defer transfer.Close()
	runScript(t, "transfer.mjs", transfer.URL, wsURL(f.Nodes[0]), wsURL(f.Nodes[1]), wsURL(f.Nodes[2]))
}
