package kafka

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/transactions"
)

// route describes how the listener serves one API key. Its handler gets the whole connection, whereas the handler of an
// api.Route gets only the api.Call.
type route struct {
	minVersion, maxVersion int16
	allowedBeforeLogin     bool
	// unsupported marks the placeholder for a request or version that has no route.
	unsupported bool
	// serve is nil for Produce and ApiVersions, which are not decoded by kmsg.
	serve func(*conn, kmsg.Request) kmsg.Response
}

func addRoute[R kmsg.Request](s *Server, minVersion, maxVersion int16, handler func(*conn, R) kmsg.Response) {
	var none R
	key := kmsg.Key(none.Key())
	s.routes[int16(key)] = route{
		minVersion: minVersion, maxVersion: maxVersion, allowedBeforeLogin: key == kmsg.SASLHandshake ||
			key == kmsg.SASLAuthenticate,
		serve: func(c *conn, req kmsg.Request) kmsg.Response { return handler(c, req.(R)) },
	}
}

// mountRoutes adds the routes of another package.
func (s *Server) mountRoutes(routes []api.Route) {
	for _, r := range routes {
		s.routes[r.Key] = route{
			minVersion: r.MinVersion, maxVersion: r.MaxVersion,
			serve: func(c *conn, req kmsg.Request) kmsg.Response { return r.Serve(&c.Call, req) },
		}
	}
}

func (s *Server) addRoutes() {
	s.routes = map[int16]route{
		int16(kmsg.ApiVersions): {minVersion: 0, maxVersion: 4, allowedBeforeLogin: true},
		// Produce versions 0 to 2 carry old message formats, which are refused. They are advertised anyway, because
		// older versions of librdkafka otherwise do not compress.
		int16(kmsg.Produce): {minVersion: 0, maxVersion: firstProduceAddingPartitions},
	}
	addRoute(s, 0, 1, (*conn).saslHandshake)
	addRoute(s, 0, 2, (*conn).saslAuthenticate)
	addRoute(s, 4, firstFetchWithLeaderHints, (*conn).fetch)
	addRoute(s, 0, 7, (*conn).listOffsets)
	addRoute(s, 0, 4, (*conn).offsetForLeaderEpoch)
	addRoute(s, 0, 12, (*conn).metadata)
	addRoute(s, 0, 4, (*conn).findCoordinator)
	addRoute(s, 0, 1, (*conn).describeCluster)
	addRoute(s, 0, 7, (*conn).createTopics)
	addRoute(s, 0, 6, (*conn).deleteTopics)
	addRoute(s, 0, 2, (*conn).deleteRecords)
	addRoute(s, 0, 3, (*conn).createPartitions)
	addRoute(s, 0, 4, (*conn).describeConfigs)
	addRoute(s, 0, 2, (*conn).alterConfigs)
	addRoute(s, 0, 1, (*conn).incrementalAlterConfigs)
	addRoute(s, 0, 4, (*conn).describeLogDirs)
	addRoute(s, 0, 1, (*conn).describeClientQuotas)
	addRoute(s, 0, 0, (*conn).describeSCRAMCredentials)
	addRoute(s, 0, 1, (*conn).alterReassignments)
	addRoute(s, 0, 2, (*conn).electLeaders)
	s.mountRoutes(s.groupCoordinator.Routes())
	s.mountRoutes(s.groupCoordinator.ConsumerProtocolRoutes())
	s.mountRoutes(transactions.Routes(s.groupCoordinator, s.opts.Headroom))
	s.mountRoutes(unsupportedRoutes)
}

// routeOf returns the route of a request. For a key or version that is not served, the route is marked unsupported. The
// second result is false if kmsg does not know the request either, so that no error response can be encoded.
func (s *Server) routeOf(h requestHeader) (route, bool) {
	r, served := s.routes[h.key]
	if served && h.version >= r.minVersion && (h.version <= r.maxVersion || kmsg.Key(h.key) == kmsg.ApiVersions) {
		return r, true
	}
	req := kmsg.RequestForKey(h.key)
	return route{unsupported: true}, req != nil && h.version >= 0 && h.version <= req.MaxVersion()
}

// apiVersions lists the supported requests. If the request's own version is too new, it responds in version 0, which
// every client can read.
func (s *Server) apiVersions(h requestHeader) (requestHeader, kmsg.Response) {
	resp := kmsg.NewPtrApiVersionsResponse()
	if h.version > s.routes[h.key].maxVersion {
		h.version, resp.ErrorCode = 0, api.ErrUnsupportedVersion
	}
	for _, key := range slices.Sorted(maps.Keys(s.routes)) {
		r := s.routes[key]
		resp.ApiKeys = append(resp.ApiKeys, kmsg.ApiVersionsResponseApiKey{
			ApiKey: key, MinVersion: r.minVersion, MaxVersion: r.maxVersion,
		})
	}
	s.advertiseFeatures(resp, h.version)
	return h, resp
}
