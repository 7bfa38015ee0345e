# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # Describes a job's exception or return value, within the server's size limits.
    module Report
      MAX_RESULT = 65_536
      MAX_CAUSES = 3
      LIBRARY_FRAME = %r{/gems/|/lib/ruby/|/lib/corndogs/|\A<internal:}

      class << self
        def failure(error)
          chain = Enumerator.produce(error) { |each| each&.cause }.take(1 + MAX_CAUSES).compact
          message = chain.map { |each| "#{each.class}: #{message_of(each)}" }.join("; caused by ")
          frames = (error.backtrace || []).first(100).map { |frame| text(frame, 512) }
          details = { errorType: error.class.to_s, location: location(frames), stackTrace: text(frames.join("\n"), 8192) }
          { message: text(message, 1024), errorDetails: details }
        end

        def result(value)
          json = JSON.generate(value)
          return { result: [json].pack("m0") } if json.bytesize <= MAX_RESULT

          { resultMissing: "the result exceeds #{MAX_RESULT} bytes" }
        rescue StandardError => e
          { resultMissing: "the result cannot be encoded as JSON: #{e.class}" }
        end

        private

        def message_of(error)
          text(error.message.to_s, 1024)
        rescue StandardError
          "(no message)"
        end

        # The server groups failures by it, so it has neither the line nor the directory of the deployment.
        def location(frames)
          match = /\A(.+?):\d+:in [`'](.+)'\z/.match(frames.grep_v(LIBRARY_FRAME).first)
          match ? "#{File.basename(match[1])} in #{match[2]}" : ""
        end

        def text(string, bytes) = string.byteslice(0, bytes).force_encoding(Encoding::UTF_8).scrub("?")
      end
    end
  end
end
