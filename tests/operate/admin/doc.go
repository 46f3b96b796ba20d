// Package admin tests package client/admin against real mortard processes.
package admin
