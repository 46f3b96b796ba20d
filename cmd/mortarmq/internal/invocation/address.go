package invocation

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

// AdminHosts returns the addresses in --admin, completed with the default port, or else derives them from --server.
func (inv *Invocation) AdminHosts() ([]string, error) {
	if err := inv.useContext(); err != nil {
		return nil, err
	}
	if inv.AdminGuessed() {
		return inv.adminOfServers()
	}
	return inv.listedAdminHosts()
}

func (inv *Invocation) listedAdminHosts() ([]string, error) {
	var hosts []string
	for text := range strings.SplitSeq(inv.Admin, ",") {
		host := strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(text), "http://"), "https://")
		if host = strings.TrimSuffix(host, "/"); host == "" {
			continue
		}
		full, err := client.CompleteAddr(host, DefaultAdminPort)
		if err != nil {
			return nil, exit.Usagef("--admin: %w", err)
		}
		hosts = append(hosts, full)
	}
	if len(hosts) == 0 {
		return nil, exit.Usagef("--admin is %q: it must be host:port, such as 127.0.0.1:%s",
			inv.Admin, DefaultAdminPort)
	}
	return hosts, nil
}

// AdminGuessed reports whether the admin addresses are derived from --server. That includes --server on the command
// line without --admin: MORTAR_ADMIN then belongs to the broker in MORTAR_SERVER, which is another one.
func (inv *Invocation) AdminGuessed() bool {
	return inv.Admin == "" || (inv.Given("server") && !inv.Given("admin") && !inv.context.hasAdmin)
}

// adminOfServers returns each server's default admin address: its client port plus 2. For a local server the host is
// loopback, where the admin port listens by default. A fixed default could reach another broker.
func (inv *Invocation) adminOfServers() ([]string, error) {
	var hosts []string
	for text := range strings.SplitSeq(inv.Server, ",") {
		addr, err := client.CompleteAddr(strings.TrimSpace(text), client.DefaultPort)
		if err != nil {
			return nil, exit.Usagef("--server: %w", err)
		}
		host, port, _ := net.SplitHostPort(addr) // CompleteAddr has validated it
		n, _ := strconv.Atoi(port)
		admin := net.JoinHostPort(host, strconv.Itoa(n+2))
		if IsLocalHost(host) {
			admin = net.JoinHostPort("127.0.0.1", strconv.Itoa(n+2))
		}
		inv.serverNames.Store(admin, host)
		hosts = append(hosts, admin)
	}
	return hosts, nil
}

// ServerNameOf returns the host in --server from which AdminHosts derived an address, or "".
func (inv *Invocation) ServerNameOf(admin string) string {
	stored, _ := inv.serverNames.Load(admin)
	name, _ := stored.(string)
	return name
}

// ServerHosts returns the hosts of the valid addresses in --server.
func (inv *Invocation) ServerHosts() (hosts []string) {
	for text := range strings.SplitSeq(inv.Server, ",") {
		if addr, err := client.CompleteAddr(strings.TrimSpace(text), client.DefaultPort); err == nil {
			host, _, _ := net.SplitHostPort(addr) // CompleteAddr has validated it
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// IsLocalHost reports whether host is this machine.
func IsLocalHost(host string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	found, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	own, ownErr := net.InterfaceAddrs()
	if err != nil || ownErr != nil {
		return false
	}
	return slices.ContainsFunc(found, func(f net.IPAddr) bool {
		return f.IP.IsLoopback() || slices.ContainsFunc(own, func(o net.Addr) bool {
			n, ok := o.(*net.IPNet)
			return ok && n.IP.Equal(f.IP)
		})
	})
}

// AdminToken returns the token for an admin port that asks for one. A context's token goes only to the admin addresses
// that it names, or that are derived from its servers.
func (inv *Invocation) AdminToken() (string, error) {
	if c := inv.context.tokenFrom; c != nil && !inv.AdminGuessed() && !c.NamesAdmins(inv.Admin, DefaultAdminPort) {
		return "", exit.Usagef("the admin port needs a token, "+
			"but context %q does not name its address: save the context with --admin, or use --token-file", c.Name)
	}
	return inv.requiredToken()
}
