package host

import (
	"fmt"
	"net"
	"os"
)

// NotifySocket names the socket on which systemd waits for news of a service of Type=notify (sd_notify(3)).
const NotifySocket = "NOTIFY_SOCKET"

// States that systemd knows.
const (
	StateReady    = "READY=1"
	StateStopping = "STOPPING=1"
)

// Notify tells the service manager, if there is one, what state the broker is in.
func Notify(state string) error {
	name := os.Getenv(NotifySocket)
	if name == "" {
		return nil
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Net: "unixgram", Name: name}) // a leading @ is an abstract name
	if err != nil {
		return fmt.Errorf("sending %s to systemd: %w", state, err)
	}
	_, err = conn.Write([]byte(state))
	_ = conn.Close() // a datagram is on its way or not
	if err != nil {
		return fmt.Errorf("sending %s to systemd: %w", state, err)
	}
	return nil
}
