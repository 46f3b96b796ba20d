package client

import (
	"os"
	"path/filepath"
	"sync"

	"github.com/mortarmq/mortarmq/protocol"
)

// WithName sets the name under which operators see the Client's connections and its members of consumer groups. The
// default is the program's file name and the host name, as in "billing@web-3"; an empty name sends none. A name grants
// nothing and need not be unique. It is cut to 128 bytes, and characters that are not printable are replaced. Older
// brokers are not sent a name.
func WithName(name string) Option {
	name = protocol.CleanClientName(name)
	return func(c *config) { c.link.Name = name }
}

var defaultName = sync.OnceValue(func() string {
	name := "go"
	if len(os.Args) > 0 && os.Args[0] != "" {
		name = filepath.Base(os.Args[0])
	}
	if host, err := os.Hostname(); err == nil && host != "" {
		name += "@" + host
	}
	return protocol.CleanClientName(name)
})
