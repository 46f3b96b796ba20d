package testca

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
)

// Copy returns a new file with the authority's certificate.
func (a *Authority) Copy(name string) string {
	a.t.Helper()
	path := filepath.Join(a.dir, name)
	if err := writePEM(path, "CERTIFICATE", a.cert.Raw); err != nil {
		a.t.Fatal(err)
	}
	return path
}

// Replace gives path the content of the given files, in one step.
func (a *Authority) Replace(path string, with ...string) {
	a.t.Helper()
	var all []byte
	for _, file := range with {
		text, err := os.ReadFile(file)
		if err != nil {
			a.t.Fatal(err)
		}
		all = append(all, text...)
	}
	if err := errors.Join(os.WriteFile(path+".new", all, 0o600), os.Rename(path+".new", path)); err != nil {
		a.t.Fatal(err)
	}
}

// Client returns the configuration of a client that trusts only this authority and has a certificate from it.
func (a *Authority) Client() *tls.Config {
	return &tls.Config{RootCAs: a.Pool, ServerName: "localhost", Certificates: []tls.Certificate{a.Pair("any-client")}}
}

// Server is Client for a server, which requires client certificates.
func (a *Authority) Server() *tls.Config {
	return &tls.Config{
		ClientCAs: a.Pool, ClientAuth: tls.RequireAndVerifyClientCert,
		Certificates: []tls.Certificate{a.Pair("any-server")},
	}
}

// Handshake connects a client to a server over loopback, and returns the errors of both.
func Handshake(client, server *tls.Config) error {
	return Serve(server, func(addr string) (net.Conn, error) { return tls.Dial("tcp", addr, client) })
}

// Serve is Handshake for a client that dial connects.
func Serve(server *tls.Config, dial func(addr string) (net.Conn, error)) error {
	l, err := tls.Listen("tcp", "127.0.0.1:0", server)
	if err != nil {
		return err
	}
	served := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			err = conn.(*tls.Conn).Handshake()
			_ = conn.Close()
		}
		served <- err
	}()
	conn, err := dial(l.Addr().String())
	if err == nil {
		_, err = io.Copy(io.Discard, conn) // TLS 1.3 sends a refusal or a session ticket after the handshake
		_ = conn.Close()
	}
	_ = l.Close()
	return errors.Join(err, <-served)
}
