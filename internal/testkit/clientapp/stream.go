package clientapp

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// Stream is the messages of one producer, whose values are the numbers from 1. It is safe for concurrent use.
type Stream struct {
	publish    func(value string) error
	valueBytes int

	mu     sync.Mutex
	sentAt []time.Time
}

// NewStream returns a Stream that passes its values to publish, such as a Producer's Send. They are padded to
// valueBytes.
func NewStream(publish func(value string) error, valueBytes int) *Stream {
	return &Stream{publish: publish, valueBytes: valueBytes}
}

// Send sends the next message.
func (s *Stream) Send() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sentAt = append(s.sentAt, time.Now())
	return s.publish(fmt.Sprintf("%-*d", s.valueBytes, len(s.sentAt)))
}

// SendEvery sends in the background until stop is called. stop returns the first error, and may be called again.
func (s *Stream) SendEvery(interval time.Duration) (stop func() error) {
	stopped, result := make(chan struct{}), make(chan error, 1)
	go func() {
		defer close(result)
		ticker := time.NewTicker(interval)
		defer ticker.Stop()
		for {
			select {
			case <-stopped:
				return
			case <-ticker.C:
			}
			if err := s.Send(); err != nil {
				result <- err
				return
			}
		}
	}()
	return sync.OnceValue(func() error {
		close(stopped)
		return <-result
	})
}

func (s *Stream) sent() []time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sentAt
}

// Await waits until a consumer has all the messages that were sent before the call. It fails if one was stored twice or
// arrived before an earlier one of its partition. Redeliveries are allowed.
//
// It returns the longest time from sending to the first delivery, among the messages that arrived after since.
func (s *Stream) Await(ctx context.Context, consumer *App, since time.Time) (longest time.Duration, err error) {
	sent, seen := s.sent(), newDeliveries()
	err = consumer.Await(ctx, "every message has arrived", func(lines []Line) error {
		if err := seen.read(lines); err != nil {
			return await.Permanent(err)
		}
		for i, sentAt := range sent {
			first, ok := seen.first[i+1]
			if !ok {
				return fmt.Errorf("message %d of %d is missing", i+1, len(sent))
			}
			if first.at.After(since) {
				longest = max(longest, first.at.Sub(sentAt))
			}
		}
		return nil
	})
	return longest, err
}

// position is where a message is stored.
type position struct{ partition, sequence int }

type delivery struct {
	position
	at time.Time
}

// deliveries checks the output of a consumer.
type deliveries struct {
	linesRead int
	// first has the first delivery of each number.
	first map[int]delivery
	// newest has the highest number of each partition.
	newest map[int]int
}

func newDeliveries() *deliveries {
	return &deliveries{first: map[int]delivery{}, newest: map[int]int{}}
}

// read takes the whole output so far, and checks the lines that are new.
func (d *deliveries) read(lines []Line) error {
	for _, line := range lines[d.linesRead:] {
		if err := d.add(line); err != nil {
			return err
		}
	}
	d.linesRead = len(lines)
	return nil
}

func (d *deliveries) add(line Line) error {
	var p position
	var number int
	if _, err := fmt.Sscan(line.Text, &p.partition, &p.sequence, &number); err != nil {
		return fmt.Errorf("the line %.80q is not a message: %w", line.Text, err)
	}
	first, repeated := d.first[number]
	switch {
	case repeated && first.position != p:
		return fmt.Errorf("message %d is stored twice, at %+v and %+v", number, first.position, p)
	case repeated:
		return nil
	case number < d.newest[p.partition]:
		return fmt.Errorf("message %d arrived after %d in partition %d", number, d.newest[p.partition], p.partition)
	}
	d.first[number], d.newest[p.partition] = delivery{p, line.At}, number
	return nil
}
