package web

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestSharedGroup_JavaScriptWorkersShareAPartition(t *testing.T) {
	t.Parallel()
	d := startBroker(t)
	c, err := client.Dial(t.Context(), d.ClientAddr)
	check(t, err)
	defer c.Close()
	_, err = c.Declare(t.Context(), "jobs", client.DeclareOptions{Partitions: 1})
	check(t, err)
	_, err = c.DeclareGroup(t.Context(), "jobs", "workers", client.GroupOptions{Shared: true})
	check(t, err)
	runScript(t, "shared.mjs", wsURL(t, d))
}
