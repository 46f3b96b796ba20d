package benchtarget

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/kafkalogin"
)

// kafkaFetchWait is the Java client's default. A broker responds as soon as it has a message.
const kafkaFetchWait = 500 * time.Millisecond

func (k *kafka) Consume(ctx context.Context, h Handler) error {
	// Kafka's groups do not belong to a topic, so a fixed name could be an application's.
	k.group = k.topic.Name + "." + rand.Text()[:8]
	joined := sync.OnceFunc(h.Joined)
	lifetime, abandon := context.WithCancel(context.WithoutCancel(ctx))
	defer abandon()
	c, err := k.newClient(kgo.WithContext(lifetime),
		kgo.ConsumeTopics(k.topic.Name), kgo.ConsumerGroup(k.group),
		kgo.ConsumeResetOffset(kgo.NewOffset().At(0)), // looking up the start would be timed
		kgo.FetchMaxWait(kafkaFetchWait), kgo.FetchMaxBytes(consumerWindowBytes),
		kgo.FetchMaxPartitionBytes(consumerWindowBytes/kafkaPartitions),
		kgo.OnOffsetsFetched(func(context.Context, *kgo.Client, *kmsg.OffsetFetchResponse) error {
			joined()
			return nil
		}))
	if err != nil {
		return err
	}
	err = poll(ctx, c, h)
	defer time.AfterFunc(closeTimeout, abandon).Stop()
	c.Close()
	if err != nil {
		return fmt.Errorf("consume as group %s: %w", k.group, err)
	}
	return nil
}

// poll hands messages to h until ctx ends. The client retries after every error, so only a refusal or a stall ends it
// earlier.
func poll(ctx context.Context, c *kgo.Client, h Handler) error {
	polling, cancel := context.WithCancel(ctx)
	defer cancel()
	stall := time.AfterFunc(kafkaStallLimit, cancel)
	defer stall.Stop()
	var lastErr error
	for {
		fetches := c.PollFetches(polling)
		switch err := fetches.Err(); {
		case ctx.Err() != nil:
			return nil
		case polling.Err() != nil:
			return errors.Join(fmt.Errorf("no message arrived for %v", kafkaStallLimit), lastErr)
		case kafkalogin.IsRefusal(err):
			return err
		case err != nil:
			lastErr = err
		case h.Backlog:
			stall.Reset(kafkaStallLimit)
		default:
			stall.Stop() // a run at a fixed rate has its own deadline
		}
		for r := range fetches.RecordsAll() {
			if len(r.Key) == 0 { // see kafkaProducer.prime
				h.Receive(int(r.Partition), r.Value)
			}
		}
	}
}
