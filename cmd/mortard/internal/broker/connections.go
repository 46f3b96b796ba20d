package broker

import (
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
	"github.com/mortarmq/mortarmq/net/native"
)

// listeners counts the open connections of each listener.
func (s *source) listeners(adminPort *admin.Server) httpapi.Listeners {
	open := httpapi.Listeners{HTTP: adminPort.OpenConnections()}
	if srv := s.client.Load(); srv != nil {
		open.Native, open.WebSocket = srv.OpenConnections()
	}
	for _, l := range s.openListeners() {
		l.countConnections(&open)
	}
	return open
}

// connections lists the connections to the client port and the Kafka port, oldest first. The HTTP API and the RocketMQ
// listener appear with the connections that they open for their callers.
func (s *source) connections() (list []native.Connection) {
	if srv := s.client.Load(); srv != nil {
		list = srv.Connections()
	}
	if srv := s.kafka.Load(); srv != nil {
		for _, c := range srv.Connections() {
			list = append(list, native.Connection{
				ID: c.ID, Addr: c.Addr, User: c.User, Client: c.Client, Transport: "kafka", Age: c.Age,
				BytesIn: c.BytesIn, BytesOut: c.BytesOut,
			})
		}
	}
	slices.SortStableFunc(list, func(a, b native.Connection) int { return cmp.Compare(b.Age, a.Age) })
	return list
}

// fixedCountUser implements engine.Options.FixedCountUser. The engine opens before the client port does.
func (s *source) fixedCountUser(id uint16, name string) string {
	if srv := s.client.Load(); srv != nil {
		return srv.FixedCountUser(id, name)
	}
	return ""
}

// announceGrowth implements engine.Options.OnTopicGrown.
func (s *source) announceGrowth(id, partitions uint16) {
	if srv := s.client.Load(); srv != nil {
		srv.AnnounceGrowth(id, partitions)
	}
}

// plainTopicUsers implements kafka.Options.PlainTopicUsers.
func (s *source) plainTopicUsers(id uint16, name string) []string {
	if srv := s.client.Load(); srv != nil {
		return srv.PlainTopicUsers(id, name)
	}
	return nil
}
