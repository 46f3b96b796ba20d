package client

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/client/internal/link"
)

// DefaultPort is the broker's client port, used for addresses without a port.
const DefaultPort = "7188"

// parseAddrs parses the address list of Dial.
func parseAddrs(list string) ([]string, error) {
	var addrs []string
	var problems []error
	for addr := range strings.SplitSeq(list, ",") {
		if addr = strings.TrimSpace(addr); addr == "" {
			continue
		}
		full, err := CompleteAddr(addr, DefaultPort)
		if err != nil {
			problems = append(problems, err)
		}
		if !slices.Contains(addrs, full) {
			addrs = append(addrs, full)
		}
	}
	if len(addrs) == 0 {
		return nil, errors.New("no address to connect to: specify a broker as host:port")
	}
	return addrs, errors.Join(problems...)
}

// CompleteAddr validates an address, host or host:port, and adds port if it has none, as Dial does with DefaultPort.
func CompleteAddr(addr, port string) (string, error) {
	host, given, err := net.SplitHostPort(addr)
	switch {
	case strings.Contains(addr, "://"):
		return "", fmt.Errorf("address %q: use host:port, without a scheme", addr)
	case err == nil && link.IsValidPort(given):
		return addr, nil
	case err == nil && given != "":
		return "", fmt.Errorf("address %q: the port must be a number from 1 to 65535", addr)
	case err == nil: // "host:"
	default:
		host = strings.TrimSuffix(strings.TrimPrefix(addr, "["), "]")
		if strings.Contains(host, ":") && net.ParseIP(host) == nil {
			return "", fmt.Errorf("address %q: use host:port", addr)
		}
	}
	return net.JoinHostPort(host, port), nil
}
