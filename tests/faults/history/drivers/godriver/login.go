package main

import (
	"crypto/tls"
	"crypto/x509"
	"log"
	"os"
)

// login is how a driver secures its connections and authenticates.
type login struct {
	// tls is nil without the option ca.
	tls         *tls.Config
	user, token string
}

func newLogin(options map[string]string) login {
	l := login{user: options["user"], token: options["token"]}
	if options["ca"] == "" {
		return l
	}
	pem, err := os.ReadFile(options["ca"])
	if err != nil {
		log.Fatal(err)
	}
	l.tls = &tls.Config{RootCAs: x509.NewCertPool()}
	if !l.tls.RootCAs.AppendCertsFromPEM(pem) {
		log.Fatalf("%s contains no certificate", options["ca"])
	}
	return l
}
