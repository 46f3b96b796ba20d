// Package routes tests how real brokers store routes and guard the shares of spread topics. It uses raw connections and no controller.
package routes
