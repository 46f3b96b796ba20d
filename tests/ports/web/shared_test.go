package web

import (
	"errors"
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
	runScript(t, "shared.mjs", wsURL(d))
}

func TestSharedGroup_AJavaScriptWorkerFollowsTheLeaseAndHoldsOnlyWhatItRuns(t *testing.T) {
	t.Parallel()
	d := startBroker(t)
	c, err := client.Dial(t.Context(), d.ClientAddr)
	check(t, err)
	defer c.Close()
	for topic, settings := range map[string]string{
		"slow":  `{"shared":true,"lease_ms":2000,"max_attempts":1}`,
		"busy":  `{"shared":true,"retry":[10]}`,
		"drain": `{"shared":true,"max_attempts":1}`,
	} {
		_, err = c.Declare(t.Context(), topic, client.DeclareOptions{Partitions: 1})
		check(t, err)
		_, err = c.DeclareGroup(t.Context(), topic, "workers", client.GroupOptions{Settings: []byte(settings)})
		check(t, err)
	}
	runScript(t, "workers.mjs", wsURL(d))
	if _, err := c.Lookup(t.Context(), "$dlq.workers"); !errors.Is(err, client.ErrUnknownTopic) {
		t.Errorf("there is a dead-letter topic: %v", err)
	}
}
