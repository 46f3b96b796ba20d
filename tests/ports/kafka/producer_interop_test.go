//go:build interop

package kafka

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/mortarmq/mortarmq/tests/harness/jvm"
)

// The producer has several batches in flight when the first is refused.
// The outcome depends on timing, hence the rounds.
func TestInteropJavaProducer_GoesOnInOrderAfterItsFirstRecordIsRefused(t *testing.T) {
	t.Parallel()
	const rounds, records = 10, 999
	program, err := jvm.Compile(t.Context(), "testdata/RefusedFirst.java")
	check(t, err)
	b := startBroker(t, nil)
	admin := kadm.NewClient(newClient(t, b.addr))
	var topics []string
	var want strings.Builder
	for round := range rounds {
		topic := fmt.Sprint("orders-", round)
		_, err := admin.CreateTopic(b.ctx, 1, 1, map[string]*string{"max.message.bytes": new("100000")}, topic)
		check(t, err)
		topics = append(topics, topic)
		fmt.Fprintln(&want, topic, "RecordTooLargeException")
		for offset := range records {
			fmt.Fprintln(&want, topic, offset)
		}
	}
	got, err := program.Output(b.ctx, append([]string{b.addr}, topics...)...)
	check(t, err)
	if got != want.String() {
		t.Fatalf("the producer was told:\n%s", got)
	}
	consumer := newClient(t, b.addr, kgo.ConsumeTopics(topics...))
	for left := rounds * records; left > 0; {
		fetches := consumer.PollFetches(b.ctx)
		check(t, fetches.Err())
		for _, r := range fetches.Records() {
			if left--; string(r.Value) != fmt.Sprintf("%0200d", r.Offset) {
				t.Fatalf("%s has %s at offset %d", r.Topic, r.Value, r.Offset)
			}
		}
	}
}
