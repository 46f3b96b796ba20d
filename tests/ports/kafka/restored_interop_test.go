//go:build interop

package kafka

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

func TestInteropRestore_ARunningReaderSkipsNothing(t *testing.T) {
	t.Parallel()
	java, err := jvm.Compile(longContext(t), "testdata/MovingClients.java")
	check(t, err)
	b := startBroker(t, nil)
	b.createTopic("orders", 1)
	readers := &movingTraffic{t: t, topic: "orders", servers: b.addr, libraries: []*clientLibrary{
		startLibraryProgram(t, "java", java.Command(t.Context()), readerRole),
		startLibrdkafka(t, "librdkafka", "librdkafka/lib/*/site-packages", readerRole),
	}}
	awaitValues := func(values []string) {
		readers.await("all messages are read", []role{readerRole}, func(l *clientLibrary, r role) error {
			for _, value := range values {
				if !l.values[r][value] {
					return fmt.Errorf("it lacks %s, and has %d messages", value, len(l.values[r]))
				}
			}
			return nil
		})
	}
	b.publishToOrders(valuesOf("kept", 100))
	backup := b.backUp()
	b.publishToOrders(valuesOf("lost", 100))
	readers.start(readerRole)
	awaitValues(valuesOf("lost", 100))

	// The readers find the restored broker only when the partition has grown past their position.
	b.restore(backup)
	node := b.Nodes[0]
	node.KafkaAddr = harness.LastingAddr()
	b.addr = node.KafkaAddr
	b.Start()
	b.publishToOrders(valuesOf("new", 150))
	b.Stop(0)
	node.KafkaAddr = readers.servers
	b.Start()
	awaitValues(valuesOf("new", 150))
	readers.stop(readerRole)
}
