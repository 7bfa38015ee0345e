# frozen_string_literal: true

module Corndogs
  module Sidekiq
    # One attempt's log, in pages that only grow: the newest page, and the earlier ones that the server still needs.
    # The sender's lock guards it.
    class AttemptLog
      PAGE_BYTES = 4096
      NEWEST_PAGES = 15
      TRUNCATED = " [truncated] "
      # The start and the end of a long line that are kept. The end often names the final error.
      HEAD_BYTES = PAGE_BYTES - TRUNCATED.bytesize
      TAIL_BYTES = 900
      RANKS = { failed: 0, running: 1, completed: 2, rejected: 3 }.freeze
      Page = Struct.new(:number, :offset, :text, :stored_bytes)
      private_constant :Page

      # Every ending except a completion is :failed.
      attr_accessor :state
      # Set when a call that includes it is rejected, until the server stores one of its writes.
      attr_accessor :rejected
      attr_reader :stored_at

      # Converts a line to parts of valid UTF-8 that each fit into a page.
      def self.parts(bytes)
        line = bytes.force_encoding(Encoding::UTF_8).scrub << "\n"
        return [line] if line.bytesize <= PAGE_BYTES

        head = line.byteslice(0, HEAD_BYTES).scrub("")
        return [head, line.byteslice(head.bytesize..)] if line.bytesize <= head.bytesize + TAIL_BYTES

        [head + TRUNCATED, line.byteslice(-TAIL_BYTES..).scrub("")]
      end

      def initialize(task)
        @id = { uuid: task.uuid, attempt: task.attempt }
        @pages = [Page.new(0, 0, +"", 0)]
        @state = :running
        @sent_at = @stored_at = 0.0
        @rejected = false
      end

      def bytesize = @pages.sum { |page| page.text.bytesize }
      def unsent? = @discarding || @pages.any? { |page| page_unsent?(page) }

      def rank = RANKS.fetch(rejected ? :rejected : state)

      # Within its rank, a log that has just been sent goes last, so that a flood doesn't starve the others.
      def priority = [rank, @sent_at, bytesize]

      def append(line)
        return if @pages.empty?

        if @pages.last.text.bytesize + line.bytesize > PAGE_BYTES
          @pages << next_page
          @pages.reject! { |page| page.number.between?(1, @pages.last.number - NEWEST_PAGES) }
        end
        @pages.last.text << line
      end

      def discard
        @pages = []
        @discarding = @sent_at.positive?
      end

      # Leaves an empty page, whose offset shows readers the gap.
      def drop_text
        @pages = [@pages.last.text.empty? ? @pages.last : next_page] if bytesize.positive?
      end

      def take_writes
        @sent_at = Clock.now
        return [@id.merge(discard: true)] if @discarding

        @pages.select { page_unsent?(_1) }.map { @id.merge(page: _1.number, offset: _1.offset, text: _1.text.dup) }
      end

      def confirm(write)
        @stored_at = Clock.now
        @rejected = false
        @discarding = false if write[:discard]
        @pages.find { |page| page.number == write[:page] }&.stored_bytes = write[:text]&.bytesize
        @pages = @pages.select { |page| page_unsent?(page) || page.equal?(@pages.last) }
      end

      private

      def page_unsent?(page) = page.stored_bytes < page.text.bytesize
      def next_page = @pages.last.then { |last| Page.new(last.number + 1, last.offset + last.text.bytesize, +"", -1) }
    end
  end
end
