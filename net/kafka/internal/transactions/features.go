package transactions

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// versionFeature is the Kafka feature by which clients choose the transaction protocol.
	versionFeature = "transaction.version"
	newestProtocol = 2
	// zeroMinimumSince is the first version of ApiVersions whose clients accept a feature with a minimum of 0.
	zeroMinimumSince = 4
)

// Advertise adds transaction.version to a response of some version.
//
// The feature level serves as the features' epoch. Clients keep the features with the highest epoch, so a lagging
// follower does not take them back to the old protocol.
func Advertise(resp *kmsg.ApiVersionsResponse, version int16, broker api.Broker) {
	if version >= zeroMinimumSince {
		resp.SupportedFeatures = append(resp.SupportedFeatures, kmsg.ApiVersionsResponseSupportedFeature{
			Name: versionFeature, MaxVersion: newestProtocol,
		})
	}
	node := broker.View()
	level := node.FeatureLevel
	if node.Registry != nil {
		level = max(level, node.Registry.FeatureLevel())
	}
	if feature.Level(level) < feature.KafkaTransactionsV2.Level {
		return
	}
	resp.FinalizedFeaturesEpoch = int64(level)
	resp.FinalizedFeatures = append(resp.FinalizedFeatures, kmsg.ApiVersionsResponseFinalizedFeature{
		Name: versionFeature, MinVersionLevel: newestProtocol, MaxVersionLevel: newestProtocol,
	})
}
