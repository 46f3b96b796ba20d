package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/transactions"
)

// route is an api.Route whose handler has the whole connection.
type route struct {
	min, max    int16
	beforeLogin bool
	// unserved marks the stand-in for a request or version that has no route.
	unserved bool
	// level is the feature level from which the route is advertised. Below it, the handler must write nothing new.
	level feature.Level
	// serve is nil for Produce and ApiVersions, which are not decoded by kmsg.
	serve func(*conn, kmsg.Request) kmsg.Response
}

func serve[R kmsg.Request](s *Server, minVersion, maxVersion int16, handler func(*conn, R) kmsg.Response) {
	var none R
	key := kmsg.Key(none.Key())
	s.routes[int16(key)] = route{
		min: minVersion, max: maxVersion, beforeLogin: key == kmsg.SASLHandshake || key == kmsg.SASLAuthenticate,
		serve: func(c *conn, req kmsg.Request) kmsg.Response { return handler(c, req.(R)) },
	}
}

// mount adds the routes of another package.
func (s *Server) mount(routes []api.Route) { s.mountFrom(feature.Feature{}, routes) }

// mountFrom is mount for routes that are advertised only once a feature is enabled.
func (s *Server) mountFrom(f feature.Feature, routes []api.Route) {
	for _, r := range routes {
		s.routes[r.Key] = route{
			min: r.Min, max: r.Max, level: f.Level,
			serve: func(c *conn, req kmsg.Request) kmsg.Response { return r.Serve(&c.Call, req) },
		}
	}
}

func (s *Server) addRoutes() {
	s.routes = map[int16]route{
		int16(kmsg.ApiVersions): {min: 0, max: 4, beforeLogin: true},
		// Versions 0 to 2 carry message formats that are refused. Unless they are advertised, older librdkafka does not compress.
		int16(kmsg.Produce): {min: 0, max: addingProduce},
	}
	serve(s, 0, 1, (*conn).saslHandshake)
	serve(s, 0, 2, (*conn).saslAuthenticate)
	serve(s, 4, fetchByTopicID, (*conn).fetch)
	serve(s, 0, 7, (*conn).listOffsets)
	serve(s, 0, 4, (*conn).offsetForLeaderEpoch)
	serve(s, 0, 12, (*conn).metadata)
	serve(s, 0, 4, (*conn).findCoordinator)
	serve(s, 0, 1, (*conn).describeCluster)
	serve(s, 0, 7, (*conn).createTopics)
	serve(s, 0, 6, (*conn).deleteTopics)
	serve(s, 0, 2, (*conn).deleteRecords)
	serve(s, 0, 3, (*conn).createPartitions)
	serve(s, 0, 4, (*conn).describeConfigs)
	serve(s, 0, 2, (*conn).alterConfigs)
	serve(s, 0, 1, (*conn).incrementalAlterConfigs)
	serve(s, 0, 4, (*conn).describeLogDirs)
	serve(s, 0, 1, (*conn).describeClientQuotas)
	serve(s, 0, 0, (*conn).describeSCRAMCredentials)
	serve(s, 0, 1, (*conn).alterReassignments)
	serve(s, 0, 2, (*conn).electLeaders)
	s.mount(s.groups.Routes())
	s.mountFrom(feature.KafkaGroupTypes, s.groups.ConsumerRoutes())
	s.mount(transactions.Routes(s.groups))
	s.mount(notOffered)
}

// routeOf returns the route of a request. It reports false if not even the format of a response is known.
func (s *Server) routeOf(h header) (route, bool) {
	r, served := s.routes[h.key]
	if served && h.version >= r.min && (h.version <= r.max || kmsg.Key(h.key) == kmsg.ApiVersions) {
		return r, true
	}
	req := kmsg.RequestForKey(h.key)
	return route{unserved: true}, req != nil && h.version >= 0 && h.version <= req.MaxVersion()
}

// apiVersions answers a version that is too new in version 0, from which the client learns what to ask for.
func (s *Server) apiVersions(h header) (header, kmsg.Response) {
	resp := kmsg.NewPtrApiVersionsResponse()
	if h.version > s.routes[h.key].max {
		h.version, resp.ErrorCode = 0, api.ErrUnsupportedVersion
	}
	level := s.featureLevel()
	for _, key := range slices.Sorted(maps.Keys(s.routes)) {
		if r := s.routes[key]; r.level <= level {
			resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{
				ApiKey: key, MinVersion: r.min, MaxVersion: r.max,
			})
		}
	}
	s.advertiseFeatures(resp, h.version, level)
	return h, resp
}
