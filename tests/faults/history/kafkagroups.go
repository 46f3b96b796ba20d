package history

import (
	"context"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareWorker is not in the table of drivers, because it fits only work queues.
var shareWorker = &driver{
	name: "franz-go-share", port: kafkaPort, features: consumes | rejects, command: goDriver,
}

// addKafkaGroupTypes adds a share worker to some work queues, and has the broker assign the partitions of some Kafka
// groups. It has its own dice, so it changes no other draw.
func (p *Plan) addKafkaGroupTypes() {
	if p.spread() || p.backlog {
		return
	}
	d := dice{rand.New(rand.NewPCG(p.Seed, 7))}
	for _, g := range p.groups {
		switch {
		case !d.chance(50):
		case g.kind == sharedGroup:
			w := p.newClient(d, shareWorker, nil)
			w.options["metadata_ms"] = "1000"
			g.workers = append(g.workers, w)
		case g.kind == offsetGroup && g.workers[0].driver.name == "franz-go":
			g.workers[0].options["protocol"] = "consumer" // all have the same options
		}
	}
}

func (g *groupPlan) assignsOnServer() bool {
	return g.kind == offsetGroup && g.workers[0].options["protocol"] == "consumer"
}

// shortenSessions gives a group of the consumer protocol the timeouts that classic members choose for themselves.
func (a *admin) shortenSessions(ctx context.Context, g *groupPlan) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: g.name,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
			{Name: "consumer.session.timeout.ms", Value: new("3000")},
			{Name: "consumer.heartbeat.interval.ms", Value: new("300")},
		},
	}}
	return retry(ctx, "configuring "+g.name, func() error {
		resp, err := kafka[*kmsg.IncrementalAlterConfigsResponse](ctx, a.site, req)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	})
}
