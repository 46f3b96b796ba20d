package main

import (
	"context"

	"github.com/mortarmq/mortarmq/client"
)

func init() { roles["follower-reader"] = readFromFollower }

func readFromFollower(ctx context.Context, s *spec) {
	c := s.dial(ctx, client.WithReadPreference(client.ReadFollower))
	r, err := c.NewReader(ctx, s.Topic, client.ReaderOptions{From: client.Earliest()})
	check(err)
	for {
		m, err := r.Next(ctx)
		check(err)
		printMessage(m.Partition, m.Sequence, m.Value)
	}
}
