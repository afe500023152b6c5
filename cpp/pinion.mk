# Rules for a program that uses Pinion from C++. Set OUT, include this file, and write:
#
#   program: program.cpp $(PINION_HEADERS) $(OUT)/schemas.o
#   	$(COMPILE) $< $(OUT)/schemas.o -o $@ $(LDFLAGS) $(LDLIBS)
#
# Debian's packages for that: capnproto libcapnp-dev g++ make.
# CAPNP_PREFIX is the absolute path of another installation of Cap'n Proto, such as conda-forge's.
# Generated code fits only one version, so each installation needs its own OUT.
PINION_CPP := $(dir $(lastword $(MAKEFILE_LIST)))
PINION_HEADERS := $(wildcard $(PINION_CPP)include/pinion/*.h $(PINION_CPP)include/pinion/*/*.h)
SCHEMAS ?= $(PINION_CPP)../capnp/schema
CXXFLAGS ?= -O2 -DNDEBUG
LDLIBS += -lcapnp-rpc -lcapnp -lkj-tls -lkj-async -lkj
COMPILE = $(CXX) -std=c++17 -pthread $(CXXFLAGS) -I$(PINION_CPP)include -isystem $(OUT)
ifdef CAPNP_PREFIX
CAPNP_BIN = $(CAPNP_PREFIX)/bin/
COMPILE += -isystem $(CAPNP_PREFIX)/include
LDLIBS += -L$(CAPNP_PREFIX)/lib -Wl,-rpath,$(CAPNP_PREFIX)/lib
# capnp looks for its C++ generator there.
export PATH := $(CAPNP_BIN):$(PATH)
endif
# Otherwise capnp warns after `make -C`.
export PWD = $(CURDIR)

# The including file's first rule stays its default.
PINION_GOAL := $(.DEFAULT_GOAL)

# To save time, the generated sources are one translation unit.
$(OUT)/schemas.o: $(OUT)/all.h.gch
	cat $(OUT)/*.capnp.c++ | $(COMPILE) -include $(OUT)/all.h -xc++ -c - -o $@

# The generated headers, precompiled. A program may use them with `-include $(OUT)/all.h`.
$(OUT)/all.h.gch: $(wildcard $(SCHEMAS)/*.capnp)
	mkdir -p $(OUT)
	$(CAPNP_BIN)capnp compile --no-standard-import -I$(SCHEMAS)/include \
	  --src-prefix=$(SCHEMAS) -oc++:$(OUT) $^
	printf '#include <%s>\n' pinion.capnp.h capnp/rpc-twoparty.h iostream > $(OUT)/all.h
	$(COMPILE) -xc++-header $(OUT)/all.h

.DEFAULT_GOAL := $(PINION_GOAL)
