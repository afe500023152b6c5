package rpc

import (
	"errors"
	"fmt"
)

// A Failure is the error of every call that gets no results.
type Failure struct {
	// Cause is an *Exception, a *TooLarge, a wire.Error, a context's error, an error of the socket,
	// or the argument of Close.
	Cause error
	// IsSent is false if the call was never handed to the socket, and never will be.
	IsSent bool
}

func (f *Failure) Error() string { return f.Cause.Error() }
func (f *Failure) Unwrap() error { return f.Cause }

// An ExceptionType is the type of an exception of Cap'n Proto.
type ExceptionType uint16

// The types of exceptions.
const (
	Failed ExceptionType = iota
	Overloaded
	Disconnected
	Unimplemented
)

// An Exception is the store's answer to one call, or its reason to end the connection.
type Exception struct {
	Type    ExceptionType
	Reason  string
	IsAbort bool
}

func (e *Exception) Error() string { return e.Reason }

// TooLarge says that a call would exceed the store's limit, which would end the connection.
type TooLarge struct {
	Size  uint64
	Limit int
}

func (e *TooLarge) Error() string {
	return fmt.Sprintf("the call has %d bytes, and the store's limit is %d", e.Size, e.Limit)
}

var (
	errUnused     = errors.New("the connection is no longer used")
	errUnanswered = errors.New("the store has left too many calls unanswered")
)
