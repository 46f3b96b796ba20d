// Package deploy tests the packages, the container image and the alerting rules in the deploy directory. The tests need the build tag interop.
package deploy
