package features

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path/filepath"

	"github.com/mortarmq/mortarmq/bench/host"
)

// Setup describes a server. The cells that point to the same Setup share its processes. A mortard has default settings,
// and listens on all of its ports.
type Setup struct {
	Name string
	// Nodes is 1 by default.
	Nodes int
	// Secure requires TLS and the token of a user on every port.
	Secure bool
	// Prepare, if set, runs once after the start, for contents that many turns read.
	Prepare func(ctx context.Context, t *Turn) error

	// program is mortard, unless it is the floor. empty, if set, replaces it with an empty handler of that protocol.
	program host.Program
	empty   host.Protocol
}

// The setups that many cells share.
var (
	OneNode    = &Setup{Name: "one-node"}
	ThreeNodes = &Setup{Name: "three-nodes", Nodes: 3}
	Secure     = &Setup{Name: "secure", Secure: true}
	// EmptyHTTP reads each request, and gives the response to a publish of one message.
	EmptyHTTP = &Setup{Name: "empty-http", empty: host.HTTP}

	emptyRocketMQ = &Setup{Name: "empty-rocketmq", empty: host.RocketMQ}
	durableFloor  = &Setup{Name: "floor", program: host.FloorProgram}
)

// The one user of a secure setup, who may do everything.
const (
	userName  = "bench"
	userToken = "the-token-of-the-benchmark"
	usersFile = `{"users": [{"name": %q, "token_digests": ["%x"], "admin": ["*"],
		"publish": ["*"], "consume": ["*"], "groups": ["*"], "monitor": true}]}`
)

// serverKey identifies a running server.
type serverKey struct {
	setup *Setup
	// base runs the base's mortard instead of this tree's.
	base bool
}

// start starts the server with its data below dir.
func (k serverKey) start(ctx context.Context, o *host.Options, dir string) (*host.Host, error) {
	s := k.setup
	if s.empty != "" {
		return host.StartEmpty(ctx, s.empty)
	}
	broker := &host.Broker{Name: s.Name, Program: s.program, TLS: s.Secure, Settings: maps.Clone(host.AllPorts)}
	if k.base {
		broker.Name, broker.Program = "base-"+s.Name, host.BaseProgram
	}
	if s.Secure {
		users := filepath.Join(dir, broker.Name+"-users.json")
		content := fmt.Appendf(nil, usersFile, userName, sha256.Sum256([]byte(userToken)))
		if err := os.WriteFile(users, content, 0o600); err != nil {
			return nil, err
		}
		broker.Settings["auth_file"], broker.Settings["admin_tls"] = users, true
	}
	key := host.Key{Broker: broker, Nodes: max(1, s.Nodes)}
	return host.Start(ctx, o, key, filepath.Join(dir, key.String()))
}
