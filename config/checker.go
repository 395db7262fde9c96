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

// checker collects problems.
type checker struct {
	origin
	found Problems
}

func (k *checker) bad(path, message, cure string) {
	k.found = append(k.found, k.problem(path, message, cure))
}

func (k *checker) address(path, address string, emptyHost bool) {
	host, port, err := net.SplitHostPort(address)
	n, numErr := strconv.Atoi(port)
	if err != nil || numErr != nil || n < 1 || n > 65535 || host == "" && !emptyHost || strings.ContainsAny(host, " /%@") {
		k.bad(path, fmt.Sprintf("%q is not a valid address", address), "use host:port")
	}
}

func (k *checker) port(path string, n int) {
	if n < 1 || n > 65535 {
		k.bad(path, fmt.Sprintf("%d is not a valid port", n), "use 1 to 65535")
	}
}

func (k *checker) path(path, value string, required bool) {
	switch {
	case value == "" && required:
		k.bad(path, "a path is required", "use an absolute path")
	case value == "/":
		k.bad(path, "the root directory is not allowed", "use another path")
	case value != "" && (!filepath.IsAbs(value) || filepath.Clean(value) != strings.TrimSuffix(value, "/")):
		k.bad(path, fmt.Sprintf("%q is not a normalized absolute path", value), "start it with / and remove any . or .. components")
	}
}

func (k *checker) oneOf(path, value string, allowed ...string) {
	if slices.Contains(allowed, value) {
		return
	}
	cure := "the only valid value is " + allowed[0]
	if len(allowed) > 1 {
		cure = "use one of " + strings.Join(allowed, ", ")
	}
	k.bad(path, fmt.Sprintf("%q is not a valid value", value), cure)
}

func (k *checker) positive(path string, d time.Duration) {
	if d <= 0 {
		k.bad(path, d.String()+" is not a positive duration", "use a value such as 90s")
	}
}

func (k *checker) atLeast(path string, d, least time.Duration) {
	k.positive(path, d)
	if d > 0 && d < least {
		k.bad(path, fmt.Sprintf("%v is too short", d), fmt.Sprintf("use at least %v", least))
	}
}

func (k *checker) notNegative(path string, d time.Duration) {
	if d < 0 {
		k.bad(path, d.String()+" is a negative duration", "use 0s or more")
	}
}

func (k *checker) atMost(path string, d, most time.Duration) {
	if d > most {
		k.bad(path, fmt.Sprintf("%v is too long", d), fmt.Sprintf("use at most %v", most))
	}
}

// longer compares two durations; where one of them is not positive, that is
// already a problem of its own.
func (k *checker) longer(path string, d time.Duration, than string, other time.Duration) {
	if d > 0 && other > 0 && d <= other {
		k.bad(path, fmt.Sprintf("%v must be longer than %s (%v)", d, than, other), "increase the first or decrease the second")
	}
}

func (k *checker) atLeastOne(path string, n int, cure string) {
	if n < 1 {
		k.bad(path, fmt.Sprintf("%d is too small", n), cure)
	}
}
