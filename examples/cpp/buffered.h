// A stream that reads and writes many messages with one system call.
#pragma once

#include "../../cpp/include/pinion/internal/buffered.h"

using BufferedStream = pinion::internal::BufferedStream;
