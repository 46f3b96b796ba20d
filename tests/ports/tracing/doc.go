// Package tracing tests that a message's trace context survives every pair of protocols, and delays, retries, dead
// letters and redrives. The test needs Node.js.
package tracing
