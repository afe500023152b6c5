# Builds the examples into OUT. Debian's packages for that: capnproto libcapnp-dev g++ make.
# CAPNP_PREFIX is the absolute path of another installation of Cap'n Proto, such as conda-forge's.
# Generated code fits only one version, so each installation needs its own OUT.
SCHEMAS ?= ../../capnp/schema
OUT ?= ../../target/cpp
CXXFLAGS ?= -O2 -DNDEBUG
LDLIBS = -lcapnp-rpc -lcapnp -lkj-tls -lkj-async -lkj
COMPILE = $(CXX) -std=c++17 -pthread $(CXXFLAGS) -I$(OUT)
ifdef CAPNP_PREFIX
CAPNP_BIN = $(CAPNP_PREFIX)/bin/
COMPILE += -isystem $(CAPNP_PREFIX)/include
LDLIBS += -L$(CAPNP_PREFIX)/lib -Wl,-rpath,$(CAPNP_PREFIX)/lib
# capnp looks for its C++ generator there.
export PATH := $(CAPNP_BIN):$(PATH)
endif
# Otherwise capnp warns after `make -C`.
export PWD = $(CURDIR)

all: $(OUT)/greeting $(OUT)/transfer $(OUT)/load

$(OUT)/%: %.cpp buffered.h store.h tls.h $(OUT)/schemas.o
	$(COMPILE) -include $(OUT)/all.h $< $(OUT)/schemas.o -o $@ $(LDFLAGS) $(LDLIBS)

# To save time, the headers are precompiled and the generated sources are one translation unit.
$(OUT)/schemas.o: $(wildcard $(SCHEMAS)/*.capnp)
	mkdir -p $(OUT)
	$(CAPNP_BIN)capnp compile --no-standard-import -I$(SCHEMAS)/include \
	  --src-prefix=$(SCHEMAS) -oc++:$(OUT) $^
	printf '#include <%s>\n' pinion.capnp.h capnp/rpc-twoparty.h iostream > $(OUT)/all.h
	$(COMPILE) -xc++-header $(OUT)/all.h
	cat $(OUT)/*.capnp.c++ | $(COMPILE) -include $(OUT)/all.h -xc++ -c - -o $@

.PHONY: all
