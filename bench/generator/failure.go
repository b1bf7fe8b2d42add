package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"

	dynamokv "dynamokv.io/client/go"
	gocql "github.com/apache/cassandra-gocql-driver/v2"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
)

// httpStatus is the status of a response that reports a failure.
type httpStatus int

func (s httpStatus) Error() string { return fmt.Sprintf("HTTP %d", int(s)) }

// Names the kind of a failure, with the same words for every system where they mean the same.
func kindOfFailure(err error) string {
	var status httpStatus
	var fromClient *dynamokv.Error
	var fromEtcd rpctypes.EtcdError
	switch {
	case errors.Is(err, errNoSuchKey), errors.Is(err, gocql.ErrNotFound), errors.Is(err, httpStatus(http.StatusNotFound)):
		return "not found"
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, os.ErrDeadlineExceeded),
		errors.As(err, new(*gocql.RequestErrReadTimeout)), errors.As(err, new(*gocql.RequestErrWriteTimeout)):
		return "timeout"
	case errors.As(err, new(*gocql.RequestErrUnavailable)):
		return "unavailable"
	case errors.As(err, &status):
		return status.Error()
	case errors.As(err, &fromClient):
		return fromClient.Code
	case errors.As(err, &fromEtcd):
		return fromEtcd.Error()
	}
	return "other"
}
