package invocation

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
	"github.com/mortarmq/mortarmq/internal/textio"
	"github.com/mortarmq/mortarmq/protocol"
)

// ErrInterrupted ends a command that SIGINT or SIGTERM stopped early.
var ErrInterrupted = exit.With(exit.Local, errors.New("interrupted"))

// BrokerError gives an error of the client library its exit code, and appends a remedy.
func (inv *Invocation) BrokerError(err error) error {
	switch _, refused := protocol.CodeOf(err); {
	case err == nil:
		return nil
	case exit.HasCode(err):
		return err
	case errors.Is(err, protocol.CodeAuthFailed) && inv.token == "" && inv.tokenFile == "" && os.Getenv(EnvToken) == "":
		return exit.Refusedf("no token was given (use --token-file or %s): %w", EnvToken, err)
	case errors.Is(err, context.Canceled): // also while retrying a refusal
		return ErrInterrupted
	case errors.Is(err, client.ErrBrokerTooOld), errors.Is(err, client.ErrRestored):
		return exit.With(exit.Refused, err)
	case atConnectionLimit(err):
		return exit.With(exit.Unreachable, err)
	case refused && errors.Is(err, context.DeadlineExceeded): // nodes responded, but none could serve it
		return exit.Unreachablef("%w: no node could serve the request within %v; raise --timeout to wait longer",
			err, inv.Timeout)
	case refused:
		return exit.With(exit.Refused, err)
	case errors.Is(err, client.ErrKeyTooLarge), errors.Is(err, client.ErrValueTooLarge):
		return exit.With(exit.Usage, err)
	case errors.As(err, new(*client.ShareError)): // --server is not at fault
		return exit.Unreachablef("%w; check that replica group with 'mortarctl status'", err)
	case errors.As(err, new(*net.DNSError)) && errors.Is(err, context.DeadlineExceeded):
		return exit.Unreachablef("%w; check this host's name servers, or raise --timeout", err)
	case errors.As(err, new(*net.DNSError)):
		return exit.Unreachablef("%w; check the name in --server or %s, and this host's name servers", err, EnvServer)
	case errors.Is(err, context.DeadlineExceeded),
		errors.Is(err, os.ErrDeadlineExceeded) && inv.Timeout <= maxDialTimeout:
		return exit.Unreachablef("%w: no response from %s within %v; check --server, or raise --timeout",
			err, inv.Server, inv.Timeout)
	case errors.Is(err, os.ErrDeadlineExceeded): // the client's own timeout, which the error states
		return exit.Unreachablef("%w: the broker is down or overloaded; check --server", err)
	case TLSAdvice(err) != "":
		return exit.Unreachablef("%w: %s", err, TLSAdvice(err))
	default:
		return exit.Unreachablef("%w: is a broker running there? Set the address with --server or %s", err, EnvServer)
	}
}

// atConnectionLimit reports whether the broker refused the connection. Its message includes the remedy.
func atConnectionLimit(err error) bool {
	var refusal *client.Error
	return errors.As(err, &refusal) && refusal.Code == protocol.CodeBackpressure &&
		refusal.RequestOp == protocol.OpConnect
}

// CloseError is BrokerError for a consumer's Close. It adds no remedy, because neither --server nor --timeout is at
// fault.
func (inv *Invocation) CloseError(err error) error {
	if _, refused := protocol.CodeOf(err); err == nil || refused {
		return inv.BrokerError(err)
	}
	return exit.With(exit.Unreachable, err)
}

// ErrorText returns the message for the user. If the library's own validation failed, it replaces the generic text of
// the error code with the code's name.
func ErrorText(err error) string {
	text := err.Error()
	var refusal *client.Error // the broker's message is kept
	if code, ok := protocol.CodeOf(err); ok && !errors.As(err, &refusal) {
		if special, general := strings.CutSuffix(text, ": "+code.Error()); general {
			return fmt.Sprintf("%s (%s)", special, code.Name())
		}
	}
	return text
}

// TopicError is BrokerError for a request that names a topic.
func (inv *Invocation) TopicError(topic string, err error) error {
	if errors.Is(err, client.ErrUnknownTopic) {
		return NoTopic(topic)
	}
	return inv.BrokerError(err)
}

// NoTopic is the error for an unknown topic.
func NoTopic(name string) error {
	return exit.Refusedf("there is no topic %q: see 'mortarmq topics list'", name)
}

// InputError gives an error of textio.Lines its exit code.
func InputError(err error) error {
	switch {
	case errors.Is(err, io.EOF):
		return err
	case errors.Is(err, textio.ErrTooLarge), errors.Is(err, textio.ErrEncoding):
		return exit.With(exit.Usage, err)
	}
	return exit.With(exit.Local, fmt.Errorf("reading the input: %w", err))
}
