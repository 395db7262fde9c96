// Package e2e proves on real servers that a broken replica heals itself, and
// that everything else is left alone. It has no code but its tests, which run on
// clusters of ../lab; lab_test.go starts those, and has what all tests share.
//
//   - `make test` runs TestHeal in smoke_test.go on MySQL. Read that test first.
//   - `make integration` runs the files without a build tag.
//   - `make proof` runs every test with the build tag proof, including those of the
//     packages systemd and containers, which need docker.
//   - record_test.go is a tool that records what servers report for each fault.
package e2e
