package kafkaimport

import (
	"context"
	"time"
)

const (
	// laneTime bounds a lane's part of a pass, so that new topics, starts and positions do not wait for a backlog.
	laneTime = 5 * time.Second
	// maxFetchPartitions bounds the partitions in one request.
	maxFetchPartitions = 512
)

// lane copies from one Kafka broker. It fetches the next response while the previous one is being stored.
type lane struct {
	source  *cluster
	node    int32
	cursors []cursor
	goals   map[partition]extent
	out     *appender
}

func (l *lane) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	responses := make(chan []fetched)
	var fetchErr, storeErr error
	go func() {
		defer close(responses)
		for began := time.Now(); len(l.cursors) > 0 && time.Since(began) < laneTime; {
			var got []fetched
			got, fetchErr = l.source.fetch(ctx, l.node, l.cursors[:min(len(l.cursors), maxFetchPartitions)])
			if fetchErr != nil {
				return
			}
			l.advance(got)
			responses <- got
		}
	}()
	for got := range responses {
		if storeErr == nil {
			storeErr = l.store(ctx, got)
		}
		if storeErr != nil {
			cancel()
		}
	}
	if storeErr != nil {
		return storeErr
	}
	return fetchErr
}

// advance drops the cursors that have reached their goals, and moves the others that got data to the back. A broker
// fills a response in the order of the request, and exceeds the size limit only for the first batch.
func (l *lane) advance(got []fetched) {
	next := make(map[partition]int64, len(got))
	for _, f := range got {
		next[f.partition] = f.next
	}
	var waiting, served []cursor
	for _, at := range l.cursors {
		offset, moved := next[at.partition]
		if !moved {
			waiting = append(waiting, at)
		} else if offset < l.goals[at.partition].stable {
			at.offset = offset
			served = append(served, at)
		}
	}
	l.cursors = append(waiting, served...)
}

func (l *lane) store(ctx context.Context, got []fetched) error {
	for _, f := range got {
		if err := l.out.add(ctx, f); err != nil {
			return inTopic(f.topic, err)
		}
	}
	return l.out.flush(ctx)
}
