// Package containers tests deploy/compose.yaml and its image. The tests start clusters as a user would and take
// them through their life cycle. They need Docker Compose, root and the build tag proof: run `make systemd
// SUITE=containers`.
package containers
