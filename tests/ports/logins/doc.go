// Package logins tests OIDC, client certificates and SCRAM on every port of a cluster with TLS, through a follower.
package logins
