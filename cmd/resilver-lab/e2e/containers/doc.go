// Package containers holds the tests of deploy/compose.yaml and the image that it runs:
// clusters as users of containers start them, with what happens to them in a life. They need
// docker with its compose, and root (build tag proof; `make systemd SUITE=containers`).
package containers
