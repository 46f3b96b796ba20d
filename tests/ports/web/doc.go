// Package web tests the JavaScript client's message properties and reconnection against real brokers. The tests need Node.js.
package web
