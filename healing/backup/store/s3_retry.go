package store

import (
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"github.com/minio/minio-go/v7"
)

const (
	// briefRetries is how long a request is repeated without [OutlastOutages].
	briefRetries = 4 * time.Second
	firstPause   = 100 * time.Millisecond
	longestPause = 10 * time.Second
)

type outlastKey struct{}

// OutlastOutages returns a context in which a failed request is repeated for [StallTimeout] instead of a few seconds. It
// is for work that is expensive to begin again, once the store is known to be configured correctly.
func OutlastOutages(ctx context.Context) context.Context {
	return context.WithValue(ctx, outlastKey{}, true)
}

// retry calls request until it succeeds, its error is permanent, or the time is up. It returns the client's last error
// that is not merely the end of ctx. The client repeats nothing itself, so every request goes through here.
func (s *s3Store) retry(ctx context.Context, request func() error) error {
	limit := briefRetries
	if ctx.Value(outlastKey{}) == true {
		limit = s.retryLimit
	}

	var last error
	var deadline time.Time
	for pause := firstPause; ; pause = min(2*pause, longestPause, limit/4) {
		began := time.Now()
		err := request()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil && last != nil:
			return last
		case ctx.Err() != nil, !canPass(err) && (last != nil || !namesRegion(err)):
			return err
		case last == nil && limit == briefRetries:
			deadline = began.Add(limit) // a request that has hung has used up the time
		case last == nil:
			deadline = time.Now().Add(limit) // a large part may have been moving for long
		}
		if last = err; time.Now().After(deadline) {
			return err
		}
		if slices.Contains(expiredCodes, minio.ToErrorResponse(err).Code) {
			s.credentials.Expire()
		}

		select {
		case <-ctx.Done():
			return last
		case <-time.After(pause/2 + rand.N(pause/2)):
		}
	}
}

var (
	expiredCodes = []string{"ExpiredToken", "ExpiredTokenException", "TokenRefreshRequired"}
	// passingCodes can come with a status that looks permanent, or in the body of a 200 to CompleteMultipartUpload.
	passingCodes = []string{"InternalError", "ServiceUnavailable", "SlowDown", "Throttling", "ThrottlingException", "RequestLimitExceeded",
		"RequestThrottled", "RequestTimeout", "IncompleteBody", "BadDigest", "ConditionalRequestConflict", "OperationAborted"}
)

// permanentError is a fault that this package has found in an answer.
type permanentError string

func (e permanentError) Error() string { return string(e) }

// canPass reports whether a request that has failed with err may succeed later without an operator's help.
func canPass(err error) bool {
	response, answered := errors.AsType[minio.ErrorResponse](err)
	if !answered {
		_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
		_, permanent := errors.AsType[permanentError](err)
		return !badCertificate && !permanent && !errors.Is(err, http.ErrSchemeMismatch)
	}

	switch response.StatusCode {
	case http.StatusNotImplemented, http.StatusInsufficientStorage:
		return false
	case http.StatusRequestTimeout, http.StatusTooManyRequests:
		return true
	}
	return response.StatusCode >= 500 || slices.Contains(passingCodes, response.Code) || slices.Contains(expiredCodes, response.Code)
}

// namesRegion reports whether err may have corrected the client's idea of the bucket's region.
func namesRegion(err error) bool {
	response := minio.ToErrorResponse(err)
	return response.Region != "" && slices.Contains([]string{minio.AuthorizationHeaderMalformed, minio.InvalidRegion, minio.AccessDenied}, response.Code)
}
