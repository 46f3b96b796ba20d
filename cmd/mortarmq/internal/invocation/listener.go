package invocation

import (
	"net"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/credfile"
)

// ListenerLogin returns the current token and TLS configuration for another listener of the broker, such as Kafka's.
// secure is nil if TLS is off. Call CheckListenerHost before each connection.
func (inv *Invocation) ListenerLogin() (token func() string, secure *credfile.ClientTLS, err error) {
	if _, err := inv.readToken(); err != nil {
		return nil, nil, err
	}
	secure, err = inv.tlsFiles()
	return func() string {
		current, _ := inv.readToken() // only the first call can fail
		return current
	}, secure, err
}

// CheckListenerHost keeps a context's token from going to a host that the context does not name. It ignores the port,
// because a context does not list the other listeners.
func (inv *Invocation) CheckListenerHost(addr string) error {
	c := inv.context.tokenFrom
	if c == nil {
		return nil
	}
	host, _, _ := net.SplitHostPort(addr)
	for server := range strings.SplitSeq(c.Server, ",") {
		complete, _ := client.CompleteAddr(strings.TrimSpace(server), client.DefaultPort)
		if named, _, err := net.SplitHostPort(complete); err == nil && strings.EqualFold(named, host) {
			return nil
		}
	}
	return exit.Usagef("context %q does not name the host of %s, so its token is not sent there; "+
		"choose another context, or pass --token-file", c.Name, addr)
}
