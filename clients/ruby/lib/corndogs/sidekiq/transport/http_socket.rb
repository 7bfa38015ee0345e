# frozen_string_literal: true

require "io/wait"
require "socket"

module Corndogs
  module Sidekiq
    # One HTTP/1.1 connection. Net::HTTP is slower, and applications instrument and stub it.
    #
    # Each wait costs a time slice of every busy job thread, so this class waits only if it has to.
    class HttpSocket
      CONNECT_TIMEOUT = 3
      # Firewalls forget idle connections without closing them.
      MAX_IDLE = 25
      WITHOUT_BODY = [204, 304].freeze
      OPEN = ObjectSpace::WeakMap.new

      # A child must neither use its parent's connections, nor keep a dead parent's claim waiting.
      module CloseAfterFork
        def _fork = super.tap { |pid| OPEN.each_key(&:close) if pid.zero? }
      end
      Process.singleton_class.prepend(CloseAfterFork)

      def initialize(address, endpoint)
        @address = address
        @endpoint = endpoint
        @buffer = "".b
        @chunk = "".b
      end

      # Returns the status, the body and the header Retry-After. `timeout` limits each silence of the server.
      def post(path, headers, body, timeout)
        @timeout = timeout
        @idle_since = nil
        connect unless @tcp
        lines = headers.map { |name, value| "#{name}: #{value}\r\n" }.join
        write("POST #{path} HTTP/1.1\r\nhost: #{@address}\r\ncontent-length: #{body.bytesize}\r\n#{lines}\r\n#{body}")
        read_response
      ensure
        close unless @idle_since
      end

      def reusable?
        return false if @idle_since.nil? || @tcp.closed? || Clock.now - @idle_since > MAX_IDLE

        @io.read_nonblock(1, exception: false) == :wait_readable
      rescue StandardError
        false
      end

      # Sends no TLS alert, which would also end the session of a parent process.
      def close = @tcp&.close

      private

      def connect
        @io = @tcp = Socket.tcp(@address.host, @address.port, connect_timeout: CONNECT_TIMEOUT)
        OPEN[self] = self
        @tcp.setsockopt(:TCP, :NODELAY, true)
        return unless @endpoint.tls_context

        name = @endpoint.server_name || @address.host
        @io = OpenSSL::SSL::SSLSocket.new(@tcp, @endpoint.tls_context)
        @io.hostname = name unless name.match?(/:|\A[\d.]+\z/)
        await { @io.connect_nonblock(exception: false) }
        @io.post_connection_check(name)
      end

      def await
        while (result = yield).is_a?(Symbol)
          @tcp.public_send(result, @timeout) or raise IOError, "no response within #{@timeout} s"
        end
        result
      end

      def write(data)
        data = data.byteslice(await { @io.write_nonblock(data, exception: false) }..) until data.empty?
      rescue Errno::EPIPE, Errno::ECONNRESET
        # The server rejects an oversized request without reading all of it.
        nil
      end

      def read_response
        status, head = read_head
        status, head = read_head while status < 200
        body = WITHOUT_BODY.include?(status) ? "".b : read_body(head)
        @idle_since = Clock.now unless head.match?(%r{\Ahttp/1\.0|^connection: *close})
        [status, body.force_encoding(Encoding::UTF_8), head[/^retry-after:(.*)/, 1]&.strip]
      end

      def read_head
        head = read_through("\r\n\r\n").downcase
        status = head[%r{\Ahttp/1\.[01] (\d{3})}, 1] or raise IOError, "the response is not HTTP/1.1"
        [status.to_i, head]
      end

      def read_body(head)
        return read_chunks if head.match?(/^transfer-encoding: *chunked/)

        length = head[/^content-length: *(\d+)/, 1]
        return read(length.to_i) if length

        nil while receive
        read(@buffer.bytesize)
      end

      def read_chunks
        body = "".b
        until (size = read_through("\r\n").to_i(16)).zero?
          body << read(size + 2).chop
        end
        nil until read_through("\r\n") == "\r\n"
        body
      end

      def read_through(delimiter)
        receive! until (index = @buffer.index(delimiter))
        read(index + delimiter.bytesize)
      end

      def read(length)
        receive! while @buffer.bytesize < length
        @buffer.slice!(0, length)
      end

      def receive = await { @io.read_nonblock(65_536, @chunk, exception: false) } && (@buffer << @chunk)
      def receive! = receive || raise(EOFError, "the server closed the connection")
    end
  end
end
