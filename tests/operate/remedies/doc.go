// Package remedies runs the manual's remedies that delete or edit a broker's files. Each broker holds fresh messages
// and a delayed one, which must survive the remedy and keep their times.
package remedies
