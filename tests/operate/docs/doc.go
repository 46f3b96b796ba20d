// Package docs tests the README and the manual: links and names resolve, pages stay short, and examples run against a broker.
package docs
