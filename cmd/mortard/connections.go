package main

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/net/client"
)

// connections lists the connections to the client port and the Kafka port, oldest first. The HTTP API and the RocketMQ
// listener appear with the connections that they open for their callers.
func (s *source) connections() (list []client.Connection) {
	if srv := s.client.Load(); srv != nil {
		list = srv.Connections()
	}
	if srv := s.kafka.Load(); srv != nil {
		for _, c := range srv.Connections() {
			list = append(list, client.Connection{
				ID: c.ID, Addr: c.Addr, User: c.User, Client: c.Client, Transport: "kafka", Age: c.Age,
				BytesIn: c.BytesIn, BytesOut: c.BytesOut,
			})
		}
	}
	slices.SortStableFunc(list, func(a, b client.Connection) int { return cmp.Compare(b.Age, a.Age) })
	return list
}
