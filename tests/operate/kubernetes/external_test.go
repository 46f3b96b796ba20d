package kubernetes

import (
	"context"
	"crypto/tls"
	"net"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/mortarmq/mortarmq/tests/harness"
)

// checkExternalKafka publishes as a client that knows only a standalone broker's outside name, which stands for the
// pod's own Service.
func (r release) checkExternalKafka(host string) {
	r.mortarmq("topics", "create", "outside")
	as := r.login("admin")
	as.tls.ServerName = host
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		if address != host+":9094" {
			r.Errorf("the client was sent to %s", address)
		}
		return (&tls.Dialer{Config: as.tls}).DialContext(ctx, network, "mortarmq-0-kafka."+r.namespace+".svc:9094")
	}
	c, err := kgo.NewClient(kgo.SeedBrokers(host+":9094"), kgo.Dialer(dial),
		kgo.SASL(plain.Auth{User: "admin", Pass: as.token}.AsMechanism()))
	harness.Check(r, err)
	defer c.Close()
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	harness.Check(r, c.ProduceSync(ctx, &kgo.Record{Topic: "outside", Value: []byte("hello")}).FirstErr())
}
