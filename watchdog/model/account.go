package model

// ReplicationAccount is the one by which a server replicates. Members alone are told of it, over the
// authenticated port.
type ReplicationAccount struct {
	User     string `json:"user"`
	Password string `json:"password"` //nolint:gosec // this is where it is told
	// TLS is that of its connection, or of the last one that it had; nil where nothing is
	// known of one, and from older releases.
	TLS *SourceTLS `json:"tls,omitempty"`
}

// SourceTLS is how a replica protects the connection to its source. Paths are those that
// the server has; a relative one begins in its datadir.
type SourceTLS struct {
	TLS             bool    `json:"tls"`
	TLSVerify       bool    `json:"tls_verify"`
	TLSCA           string  `json:"tls_ca"`
	TLSCAPath       string  `json:"tls_ca_path"`
	TLSCert         string  `json:"tls_cert"`
	TLSKey          string  `json:"tls_key"`
	TLSCipher       string  `json:"tls_cipher"`
	TLSCRL          string  `json:"tls_crl"`
	TLSCRLPath      string  `json:"tls_crl_path"`
	TLSVersion      string  `json:"tls_version"`
	TLSCiphersuites *string `json:"tls_ciphersuites"` // nil: the server's default
}

// Strength orders settings by what they ask of a source: 0 is nothing, 1 that it encrypts,
// and one more each for a certificate of a CA, and for one that is verified to be its own.
func (t SourceTLS) Strength() int {
	if !t.TLS {
		return 0
	}
	strength := 1
	if t.TLSCA != "" || t.TLSCAPath != "" {
		strength++
	}
	if t.TLSVerify {
		strength++
	}
	return strength
}
