// Runs an action's function. `launch_exec/action_loop.rs` describes the protocol.
//
// The build appends a call of `WhispLauncher.serve` to main.swift, and the compiler picks the overload for the function's
// signature. This file must compile in every language mode that a Package.swift can select.

@preconcurrency import Glibc
import Foundation

/// An action may configure or replace the coders of its Codable types.
class Whisk {
    nonisolated(unsafe) static var jsonDecoder = JSONDecoder()
    nonisolated(unsafe) static var jsonEncoder = JSONEncoder()
}

enum WhispLauncher {
    typealias Completion<Output> = @Sendable (Output?, Error?) -> Void

    /// For `Any`, `[String: Any]` and `[Any]`.
    @_disfavoredOverload
    static func serve<Input>(_ action: (Input) async throws -> Any) async {
        await loop { line in
            let request = try JSONSerialization.jsonObject(with: line) as? [String: Any]
            guard let value = request?["value"], let input = value as? Input else {
                return failure("The arguments are not of the type \(Input.self).")
            }
            let result = try await action(input)
            guard JSONSerialization.isValidJSONObject(result) else {
                return failure("Error serializing JSON, data does not appear to be valid JSON")
            }
            return try JSONSerialization.data(withJSONObject: result)
        }
    }

    static func serve<Input: Decodable, Output: Encodable>(_ action: (Input) async throws -> Output?) async {
        await loop { line in encode(try await action(decode(line)), nil) }
    }

    static func serve<Output: Encodable>(_ action: () async throws -> Output?) async {
        await loop { _ in encode(try await action(), nil) }
    }

    static func serve<Input: Decodable, Output: Encodable>(
        _ action: (Input, @escaping Completion<Output>) throws -> Void
    ) async {
        await loop { line in try await firstCompletion { try action(decode(line), $0) } }
    }

    static func serve<Output: Encodable>(_ action: (@escaping Completion<Output>) throws -> Void) async {
        await loop { _ in try await firstCompletion(of: action) }
    }

    private static func loop(_ activate: (Data) async throws -> Data) async {
        // Otherwise a crash or a timeout would lose the logs.
        fflush(nil)
        setvbuf(stdout, nil, _IOLBF, 0)
        respond(Data("{\"ok\":true,\"marksExceptions\":true}".utf8))
        while let text = readLine() {
            let line = Data(text.utf8)
            do {
                try exportContext(line)
                respond(try await activate(line))
            } catch let error as DecodingError {
                respond(failure("JSONDecoder failed to decode JSON string to Codable type: \(error)"))
            } catch {
                respond(failure("Failed to execute action handler with error: \(describe(error))"))
            }
        }
    }

    private static func exportContext(_ line: Data) throws {
        for (key, member) in try JSONDecoder().decode([String: ContextMember].self, from: line) {
            if let text = member.text {
                setenv("__OW_\(key.uppercased())", text, 1)
            }
        }
    }

    private static func firstCompletion<Output: Encodable>(
        of start: (@escaping Completion<Output>) throws -> Void
    ) async rethrows -> Data {
        let (responses, continuation) = AsyncStream.makeStream(of: Data.self)
        try start { output, error in continuation.yield(encode(output, error)) }
        var iterator = responses.makeAsyncIterator()
        return await iterator.next() ?? encode(Output?.none, nil)
    }

    private static func decode<Input: Decodable>(_ line: Data) throws -> Input {
        try Whisk.jsonDecoder.decode(Request<Input>.self, from: line).value
    }

    private static func encode<Output: Encodable>(_ output: Output?, _ error: Error?) -> Data {
        if let error = error {
            return failure("Action handler callback returned an error: \(describe(error))")
        }
        guard let output = output else {
            return failure("Action handler callback did not return response or error.")
        }
        do {
            return try Whisk.jsonEncoder.encode(output)
        } catch {
            return failure("JSONEncoder failed to encode Codable type to JSON string: \(error)")
        }
    }

    private static func describe(_ error: Error) -> String {
        (error as? LocalizedError)?.errorDescription ?? "\(error)"
    }

    /// An application error, as in OpenWhisk's image. The node masks it and removes the mark, which must come first.
    private static func failure(_ message: String) -> Data {
        // A dictionary of strings always has an encoding.
        let object = try! JSONEncoder().encode(["error": message])
        var marked = Data("{\"__whisp_exception\":true,".utf8)
        marked.append(contentsOf: object.dropFirst())
        return marked
    }

    private static func respond(_ json: Data) {
        fflush(nil)
        // The action's encoder may print several lines.
        let newline = UInt8(ascii: "\n")
        FileHandle(fileDescriptor: 3).write(Data([UInt8](json).filter { $0 != newline } + [newline]))
    }

    // An action may have its own types with these names.
    typealias Data = Foundation.Data
    typealias Error = Swift.Error

    private struct Request<Value: Decodable>: Decodable {
        let value: Value
    }

    private struct ContextMember: Decodable {
        let text: String?

        init(from decoder: Decoder) {
            text = try? String(from: decoder)
        }
    }
}
