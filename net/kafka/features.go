package kafka

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/feature"
)

// firstVersionWithZeroMin is the first version of ApiVersions whose clients accept a supported feature with a minimum
// version of 0.
const firstVersionWithZeroMin = 4

// kafkaFeatures lists the Kafka features from which clients learn which protocols they may use. A feature is advertised
// only if the listener serves its request.
var kafkaFeatures = []struct {
	name    string
	version int16
	request kmsg.Key
}{
	{"transaction.version", 2, kmsg.EndTxn},
	{"group.version", 1, kmsg.ConsumerGroupHeartbeat},
	{"share.version", 1, kmsg.ShareGroupHeartbeat},
}

// advertiseFeatures adds the supported and the finalized Kafka features to an ApiVersions response. version is the
// response's version.
//
// The broker's feature level is sent as the epoch of the finalized features. Clients keep the features with the highest
// epoch, so a lagging follower does not take them back to an old protocol.
func (s *Server) advertiseFeatures(resp *kmsg.ApiVersionsResponse, version int16) {
	resp.FinalizedFeaturesEpoch = int64(max(s.opts.Broker.View().FeatureLevel, uint16(feature.Oldest)))
	for _, f := range kafkaFeatures {
		if _, served := s.routes[int16(f.request)]; !served {
			continue
		}
		if version >= firstVersionWithZeroMin {
			resp.SupportedFeatures = append(resp.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{
				Name: f.name, MaxVersion: f.version,
			})
		}
		resp.FinalizedFeatures = append(resp.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{
			Name: f.name, MinVersionLevel: f.version, MaxVersionLevel: f.version,
		})
	}
}
