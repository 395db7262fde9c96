// Package e2e proves on real servers that a broken replica heals itself, and
// that everything else is left alone. It has no code but its tests, which run on
// clusters of ../lab; lab_test.go starts those, and has what all tests share.
//
//   - `make test`: the files without a build tag; begin with TestHeal in smoke_test.go
//   - `make proof`: proof_*_test.go, a subject each; the Makefile finds them by that name
//   - `make chaos`: proof_matrix*_test.go, the crashes in the middle of rebuilds
//   - `make faults`: faults_test.go; record_test.go notes what servers say of each fault
//   - `make hiccups`, `make divergence`: hiccups*_test.go; proof_divergence_test.go with divergence_*_test.go
//   - `make systemd`: the packages systemd and containers below, which need docker
package e2e
