package kafkaimport

import (
	"context"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/kafkalogin"
	"github.com/mortarmq/mortarmq/internal/importwire"
)

const clientID = importwire.ClientID

func addSourceFlags(c *cobra.Command) *kafkalogin.Flags {
	from := kafkalogin.AddFlags(c, "from", "Kafka's bootstrap `addresses` as host:port, comma-separated")
	_ = c.MarkFlagRequired("from") // it fails only for an unknown flag
	return from
}

func connectSource(ctx context.Context, inv *invocation.Invocation, from *kafkalogin.Flags) (*cluster, error) {
	login, err := from.Login("Kafka", inv.Logger())
	if err != nil {
		return nil, err
	}
	return connect(ctx, login, inv.Timeout)
}

func connect(ctx context.Context, login kafkalogin.Login, timeout time.Duration) (*cluster, error) {
	// Later versions of these requests identify topics only by id, and a cluster with ZooKeeper may have no ids.
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.Fetch), 12)
	versions.SetMaxKeyVersion(int16(kmsg.Produce), 12)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	client, err := login.Connect(ctx, timeout, kgo.ClientID(clientID), kgo.MaxVersions(versions), kgo.RequestRetries(2))
	if err != nil {
		return nil, err
	}
	return &cluster{name: login.Side(), client: client}, nil
}
