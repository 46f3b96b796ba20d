package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"syscall"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/contexts"
	"github.com/mortarmq/mortarmq/internal/textio"
)

const envContext = "MORTAR_CONTEXT"

// contextChoice is the context of one invocation.
type contextChoice struct {
	name string // from --context or the environment
	once sync.Once
	err  error
	// tokenFrom is the context whose token is in use, or nil. That token goes only to addresses that the context names.
	tokenFrom *contexts.Context
	// hasAdmin says that the admin addresses are the context's.
	hasAdmin bool
	referred sync.Once // a refused referral is reported once
}

// useContext fills in the connection settings that flags and environment leave open. Only commands that contact a broker call it, so the
// others work even if the contexts file is broken.
func (a *app) useContext() error {
	a.context.once.Do(func() { a.context.err = a.applyContext() })
	return a.context.err
}

func (a *app) applyContext() error {
	if a.global == nil {
		return nil
	}
	asked := a.context.name
	if _, err := contexts.Path(); err != nil && asked == "" {
		return nil //nolint:nilerr // a user without a home directory has no contexts
	}
	f, path, err := loadContexts()
	switch {
	case asked == "" && (errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENOTDIR)) && !exists(contexts.Path()):
		return nil // nor has one whose home directory is inaccessible
	case err != nil:
		return err
	}
	name := cmp.Or(asked, f.Current)
	if name == "" {
		return nil
	}
	c := f.Find(name)
	if c == nil {
		return noContext(name)
	}
	given := func(flag, env string) bool { return a.global.Changed(flag) || os.Getenv(env) != "" }
	if !given("server", envServer) {
		a.server = c.Server
	} else if !c.NamesServers(a.server) {
		if asked != "" {
			a.note("warning: ignoring context %q because --server or %s names another broker, %s", name, envServer, a.server)
		}
		return nil
	}
	if !given("admin", envAdmin) {
		a.admin = c.Admin
		a.context.hasAdmin = c.Admin != ""
	}
	if c.TokenFile != "" && !given("token", envToken) && !a.global.Changed("token-file") {
		a.tokenFile, a.context.tokenFrom = contexts.Resolve(path, c.TokenFile), c
	}
	a.tls.on = a.tls.on || c.TLS && !a.global.Changed("tls")
	if !given("tls-ca", envTLSCA) {
		a.tls.ca = contexts.Resolve(path, c.TLSCA)
	}
	if !a.global.Changed("tls-cert") && !a.global.Changed("tls-key") {
		a.tls.cert, a.tls.key = contexts.Resolve(path, c.TLSCert), contexts.Resolve(path, c.TLSKey)
	}
	return nil
}

func exists(path string, err error) bool {
	if err == nil {
		_, err = os.Lstat(path)
	}
	return err == nil
}

// dialTCP opens the client's connections. Brokers refer clients to other nodes, and a context's token must not follow such a referral
// out of the context.
func (a *app) dialTCP(ctx context.Context, network, addr string) (net.Conn, error) {
	if c := a.context.tokenFrom; c != nil && !c.NamesServers(addr) {
		err := fmt.Errorf("context %q does not name %q, so its token is not sent there; if that node belongs to the cluster, add it to the context", c.Name, addr)
		a.context.referred.Do(func() { a.note("%v", err) })
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, network, addr)
}

// adminToken returns the token for an admin port that asks for one.
func (a *app) adminToken() (textio.Secret, error) {
	if c := a.context.tokenFrom; c != nil && (a.adminGuessed() || !c.NamesAdmins(a.admin, defaultAdminPort)) {
		return textio.Secret{}, usagef("the admin port needs a token, but context %q does not name its address: save the context with --admin, or use --token-file", c.Name)
	}
	return a.readToken()
}
