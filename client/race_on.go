//go:build race

package client

const poisonBorrowed = true
