package config

import (
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// checker collects the problems of one configuration.
type checker struct {
	origin
	found Problems
}

// report records a problem with the key at path, such as policy.mode. fix tells the operator what to do.
func (k *checker) report(path, message, fix string) {
	k.found = append(k.found, k.problem(path, message, fix))
}

// requireAddress reports a problem with the key at path unless address has the form host:port. If hostOptional is true,
// the form :port is accepted too.
func (k *checker) requireAddress(path, address string, hostOptional bool) {
	host, port, err := net.SplitHostPort(address)
	n, numErr := strconv.Atoi(port)
	if err != nil || numErr != nil || n < 1 || n > 65535 || host == "" && !hostOptional || strings.ContainsAny(host, " /%@") {
		k.report(path, fmt.Sprintf("%q is not a valid address", address), "use host:port")
	}
}

func (k *checker) requirePort(path string, n int) {
	if n < 1 || n > 65535 {
		k.report(path, fmt.Sprintf("%d is not a valid port", n), "use 1 to 65535")
	}
}

// requirePath reports a problem with the configuration key at path unless value is a clean absolute file name other
// than "/". If isRequired is false, value may also be empty.
func (k *checker) requirePath(path, value string, isRequired bool) {
	switch {
	case value == "" && isRequired:
		k.report(path, "a path is required", "use an absolute path")
	case value == "/":
		k.report(path, "the root directory is not allowed", "use another path")
	case value != "" && (!filepath.IsAbs(value) || filepath.Clean(value) != strings.TrimSuffix(value, "/")):
		k.report(path, fmt.Sprintf("%q is not a normalized absolute path", value), "start it with / and remove any . or .. components")
	}
}

func (k *checker) requireOneOf(path, value string, allowed ...string) {
	if slices.Contains(allowed, value) {
		return
	}
	fix := "the only valid value is " + allowed[0]
	if len(allowed) > 1 {
		fix = "use one of " + strings.Join(allowed, ", ")
	}
	k.report(path, fmt.Sprintf("%q is not a valid value", value), fix)
}

func (k *checker) requirePositive(path string, d time.Duration) {
	if d <= 0 {
		k.report(path, d.String()+" is not a positive duration", "use a value such as 90s")
	}
}

func (k *checker) requireAtLeast(path string, d, minimum time.Duration) {
	k.requirePositive(path, d)
	if d > 0 && d < minimum {
		k.report(path, fmt.Sprintf("%v is too short", d), fmt.Sprintf("use at least %v", minimum))
	}
}

func (k *checker) requireNotNegative(path string, d time.Duration) {
	if d < 0 {
		k.report(path, d.String()+" is a negative duration", "use 0s or more")
	}
}

func (k *checker) requireAtMost(path string, d, maximum time.Duration) {
	if d > maximum {
		k.report(path, fmt.Sprintf("%v is too long", d), fmt.Sprintf("use at most %v", maximum))
	}
}

// requireLonger checks that d exceeds another key's duration. It skips values that are not positive, which are reported
// separately.
func (k *checker) requireLonger(path string, d time.Duration, otherPath string, other time.Duration) {
	if d > 0 && other > 0 && d <= other {
		k.report(path, fmt.Sprintf("%v must be longer than %s (%v)", d, otherPath, other), "increase the first or decrease the second")
	}
}

func (k *checker) requireAtLeastOne(path string, n int, fix string) {
	if n < 1 {
		k.report(path, fmt.Sprintf("%d is too small", n), fix)
	}
}
