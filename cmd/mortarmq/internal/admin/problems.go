package admin

import (
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
)

// describeProblems joins the errors of several nodes. If all connections failed alike, it gives the cause once.
func describeProblems(problems []error) string {
	var texts, addrs []string
	var cause string
	for _, err := range problems {
		texts = append(texts, err.Error())
		var op *net.OpError
		if errors.As(err, &op) && op.Op == "dial" && op.Addr != nil && (cause == "" || cause == op.Err.Error()) {
			addrs, cause = append(addrs, op.Addr.String()), op.Err.Error()
		}
	}
	if len(addrs) < max(len(problems), 2) {
		return strings.Join(texts, "; ")
	}
	return fmt.Sprintf("could not connect to any node (%s): %s: are those the brokers' admin ports? "+
		"Set the addresses with --admin or %s", strings.Join(addrs, ", "), cause, invocation.EnvAdmin)
}
